"""The part of Nomad's internal RPC that client agents and other regions need.

Start with `protocol`, which has the format that `server` and `client` share.
"""
