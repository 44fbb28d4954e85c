"""Defines what each operation does, and when it is refused.

The same code serves real and simulated members, because a `Backend` does all I/O. Start with `interpreter`.
"""
