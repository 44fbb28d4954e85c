"""Lets the user reach the members' ports from the machine, and keeps all others out."""
