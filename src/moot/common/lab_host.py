"""How a program learns the address of its host in moot's lab. It cannot guess that, since all are loopback ones."""

from typing import Final

LAB_HOST_VARIABLE: Final = "MOOT_LAB_HOST"
"""The lab sets this environment variable for the processes on a member's host, and `moot.member` reads it."""
