"""A local cluster as its clients know it: its folder, its control socket and its status.

The process at the other end of the socket is in `moot.lab.supervisor`. Start with `client`.
"""
