"""Runs unmodified programs with a faster clock, for `--speed`.

Start with `fast_clock`, which compiles the two C files and chooses between them.
"""
