"""The `moot` command.

Options, help and terminal output belong here, and the work itself in the layers below. Start with `main`, which
names the module of each command.
"""
