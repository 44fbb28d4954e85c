"""A node's files: its snapshot and its keyring."""
