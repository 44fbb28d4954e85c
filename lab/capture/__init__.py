"""Reads the gossip in pcap files, for `moot lab trace`.

The switch writes these files, and no checker reads them. Start with `capture`.
"""
