"""All limits that decoding enforces, and their reasons. Sizes are in bytes unless stated otherwise."""

from typing import Final

PACKET_MAX: Final = 16 * 1024
"""Decompressed size of a packet. Senders fill 1,400 bytes; the largest user event is 9 KiB."""
DEPTH_MAX: Final = 4
"""Nested layers of compound and compress messages. Real senders use two."""
COMPOUND_MAX: Final = 255
"""Number of messages in a compound, whose count is one byte."""
PARTS_MAX: Final = COMPOUND_MAX
"""Number of messages in a packet, over all compounds. Real senders do not nest them."""
REQUESTS_MAX: Final = 8
"""Number of pings in a packet. Real senders send one; answering many would amplify an attack."""
PACKET_FAULTS_MAX: Final = 8
"""Invalid messages in a packet before the rest is ignored. Rejecting a message costs as much as decoding one."""
PART_MAX: Final = 0xFFFF
"""Size of a message in a compound, whose length field is two bytes long."""
GOSSIP_CACHE_MAX: Final = 2 * 1024 * 1024
"""Cache of decoded gossip. Each message arrives about a dozen times, in identical bytes."""
CACHED_MESSAGE_MAX: Final = 768
"""Size of the largest message to cache."""

STREAM_MAX: Final = 20 * 1024 * 1024
"""Size of a stream's content, whether encrypted, compressed or plain. Matches memberlist's maxPushStateBytes."""
STREAM_FRAMING_MAX: Final = 1024
"""Size of label, frame header and compress header around the content of a stream."""
NODES_MAX: Final = 1 << 20
"""Number of members in a push/pull. memberlist has the same limit."""
NODE_MIN: Final = 20
"""Minimum size of an encoded member, to check the announced number. The keys alone take 42 bytes."""
MEMBER_SIZE: Final = 400
"""Memory for a decoded member in addition to its encoded size."""
ENTRY_SIZE: Final = 200
"""Memory for an entry of Serf's state in addition to its encoded size."""
FAULTS_MAX: Final = 64
"""Errors that are reported per push/pull. Further invalid members and names are left out silently."""
MEMBER_CACHE_MAX: Final = 16 * 1024 * 1024
"""Cache of decoded members, which rarely change between two push/pulls. About 18,000 members fit."""

USER_MAX: Final = PACKET_MAX
"""Size of a user message on a stream. Neither memberlist nor Serf sends any."""

NAME_MAX: Final = 1024
"""Size of a member's name. The protocol has no limit, but a longer name would not fit into a packet."""
FILTER_NAMES_MAX: Final = 2048
"""Number of names in the filter of a query. By default, a whole query is at most 1,024 bytes."""
VERSIONS_MAX: Final = 16
"""Size of the version vector: six bytes, and room for extensions."""
ERROR_TEXT_MAX: Final = 4096
"""Size of an error reply's text, which is logged. Longer texts are truncated."""

EVENT_SLOT_MAX: Final = 512 * 1024
"""Size of an encoded event slot. A slot holds the few events that share a Lamport time, each under 10 KiB."""
SLOT_EVENTS_MAX: Final = 1024
"""Number of events in one slot of the event buffer."""
EVENTS_MAX: Final = 80_000
"""Number of events in all slots together. This exceeds the capacity of the local buffer."""

KEY_SIZES: Final = (16, 24, 32)
"""Keys for AES-128, AES-192 and AES-256."""
KEYS_MAX: Final = 256
"""Number of keys in a keyring. An undecryptable packet is tried with every key. memberlist has no limit."""
TRIED_BYTES_MAX: Final = 4 * STREAM_MAX
"""Total bytes decrypted while searching for a message's key. This allows 4 keys for the largest push/pull, and all
keys below 320 KiB. memberlist tries every key, so an attacker can block it for seconds."""
