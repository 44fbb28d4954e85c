"""The protocols of memberlist and Serf, the two drivers that run them, and the library behind `moot.member`.

Nothing here knows of the agent's process, HTTP or the lab. Start with the package `swim`, which explains the
protocol.
"""
