"""The table of hostile networks: moot and serf meet the same faults on networks made of namespaces."""
