"""One agent: its configuration, joining, client mode, keys, event handlers, logs and RPC."""
