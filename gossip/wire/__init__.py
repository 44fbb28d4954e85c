"""The wire formats of memberlist and Serf: bytes to messages and back. All untrusted input is validated here.

`codec` handles memberlist's messages and `serf_codec` the Serf messages inside them; both declare their fields with
`layout`. `packet` adds the layers of a datagram, and `stream` those of a TCP stream. `limits` lists the size limits.

Decoding returns messages or raises WireError. Lengths are checked before they are used, and the decompressed size is
limited to 16 KiB for a packet and 20 MiB for a stream. Streams are decoded incrementally, so that a large message
does not block other tasks.
"""
