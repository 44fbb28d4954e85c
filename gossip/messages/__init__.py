"""The messages of both protocols, as plain values.

`moot.gossip.wire` encodes them, and the protocols act on them. Start with `swim`, whose messages carry those of
`serf`.
"""
