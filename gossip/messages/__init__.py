"""The messages of both protocols as plain values. `wire` encodes them, and `swim` and `serf` act on them."""
