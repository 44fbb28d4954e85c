"""Runs scenarios on simulated members, in virtual time."""
