"""The wire formats of memberlist and Serf: bytes to messages and back. All untrusted input is validated here.

`limits` has every limit, `codec` memberlist's messages, `serf_codec` the Serf messages inside them, `packet` the
layers of a datagram, and `stream` those of a TCP stream, which may arrive in pieces. All functions depend only on
their arguments; the keyring receives its source of nonces.

Any input gives messages or a WireError. Lengths are checked before they are used, and the decompressed size is
limited to 16 KiB for a packet and 20 MiB for a stream. Streams are decoded in slices, so that large ones do not
block other tasks, and report how much memory they use.
"""
