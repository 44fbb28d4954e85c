"""All limits that decoding enforces, and their reasons. Sizes are in bytes unless stated otherwise."""

from typing import Final

from moot.gossip.config import EVENT_SLOTS_MAX as EVENT_SLOTS_MAX
from moot.gossip.config import META_MAX as META_MAX

PACKET_MAX: Final = 16 * 1024
"""Decompressed size of a packet. Senders fill 1,400 bytes; the largest user event has 9 KiB."""
DEPTH_MAX: Final = 4
"""Nested layers of compound and compress messages. Real senders use two."""
COMPOUND_MAX: Final = 255
"""Messages in a compound, whose count is one byte."""
PARTS_MAX: Final = COMPOUND_MAX
"""Messages in a packet, over all compounds. Real senders do not nest them."""
COMPRESS_MAX: Final = 1
"""Compressed layers in a packet. Real senders compress the whole packet; each layer costs as much as a packet."""
REQUESTS_MAX: Final = 8
"""Pings in a packet. Real senders send one; answering many would amplify an attack."""
PACKET_FAULTS_MAX: Final = 8
"""Invalid messages in a packet before the rest is ignored. Rejecting a message costs as much as decoding one."""
PART_MAX: Final = 0xFFFF
"""Size of a message in a compound, whose length field has two bytes."""
GOSSIP_CACHE_MAX: Final = 2 * 1024 * 1024
"""Cache of decoded gossip. Each message arrives about a dozen times, in identical bytes."""
CACHED_MESSAGE_MAX: Final = 768
"""A message in that cache."""

STREAM_MAX: Final = 20 * 1024 * 1024
"""Content of a stream: encrypted, compressed and plain size alike. The reference has the same limit
(maxPushStateBytes)."""
STREAM_FRAMING_MAX: Final = 1024
"""Size of label, frame header and compress header around the content of a stream."""
NODES_MAX: Final = 1 << 20
"""Members in a push/pull. The reference has the same limit."""
NODE_MIN: Final = 20
"""Minimum size of an encoded member, to check the announced number. The keys alone have 42 bytes."""
MEMBER_SIZE: Final = 400
"""Memory for a decoded member in addition to its encoded size."""
ENTRY_SIZE: Final = 200
"""Memory for an entry of Serf's state in addition to its encoded size."""
FAULTS_MAX: Final = 64
"""Errors that are reported per push/pull. Further invalid members and names are left out silently."""
MEMBER_CACHE_MAX: Final = 16 * 1024 * 1024
"""Cache of decoded members, which rarely change between two push/pulls. About 18,000 members fit."""

USER_MAX: Final = PACKET_MAX
"""A user message on a stream. Neither memberlist nor Serf sends any."""

NAME_MAX: Final = 1024
"""A member's name. The protocol has no limit, but alive messages with longer names do not fit into a packet."""
FILTER_NAMES_MAX: Final = 2048
"""Names in the filter of a query. By default, a whole query has at most 1,024 bytes."""
VERSIONS_MAX: Final = 16
"""The version vector: six bytes, and room for extensions."""
ERROR_TEXT_MAX: Final = 4096
"""The text of an error reply, which is logged. Longer texts are cut."""

EVENT_SLOT_MAX: Final = 512 * 1024
"""An encoded slot of the event buffer: all events with the same Lamport time. An event has less than 10 KiB, and few
share a time."""
SLOT_EVENTS_MAX: Final = 1024
"""Events in a slot."""
EVENTS_MAX: Final = 80_000
"""Events in all slots together. The local buffer has fewer."""

KEY_SIZES: Final = (16, 24, 32)
"""Keys for AES-128, AES-192 and AES-256."""
KEYS_MAX: Final = 256
"""Keys in a keyring. An undecryptable packet is tried with every key. The reference has no limit."""
TRIED_BYTES_MAX: Final = 4 * STREAM_MAX
"""Bytes that are decrypted to find the key of one message: 4 keys for the largest push/pull, all keys for messages
below 320 KiB. The reference always tries all, so strangers can block an agent with many keys for seconds."""
