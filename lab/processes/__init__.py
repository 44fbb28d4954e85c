"""Starts, signals and isolates the members' processes, and keeps their logs.

Nothing here depends on the program that a process runs. Start with `processes`.
"""
