"""Runs a command on Linux so that moot finds what it would find on macOS:

    python -m tests.support.like_macos moot demo

`startup/sitecustomize.py` changes every Python process that the command starts. The imitation knows only the
differences that are listed there. It cannot show how kqueue behaves, or what the kernel of macOS does differently.
"""
