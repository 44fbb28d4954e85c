"""moot on real networks, with firewalls, NAT, DNS and small MTUs."""
