"""A node's files: its snapshot and its keyring.

Start with `thread`, which keeps all file operations off the event loop.
"""
