"""All limits that decoding enforces, and their reasons. Sizes are in bytes unless stated otherwise."""

from typing import Final

PACKET_MAX: Final = 16 * 1024
"""Maximum decompressed size of a packet. Packets normally hold up to 1,400 bytes; the largest user event is 9 KiB."""
DEPTH_MAX: Final = 4
"""Maximum nesting depth of compound and compressed messages. Legitimate senders use two levels."""
COMPOUND_MAX: Final = 255
"""Maximum number of parts in a compound message. The count is stored in one byte."""
PARTS_MAX: Final = COMPOUND_MAX
"""Maximum number of messages in a packet, counting those in nested compounds (which real peers never send)."""
CONTAINERS_PER_PART: Final = 2
"""Number of maps and arrays that each part adds to its packet's limit. A query and a relay have two, others one."""
REQUESTS_MAX: Final = 8
"""Maximum number of pings in a packet. Legitimate senders send one; answering many would amplify an attack."""
PACKET_ERRORS_MAX: Final = 8
"""The rest of a packet is ignored after this many invalid messages, since they cost as much time as valid ones."""
PART_MAX: Final = 0xFFFF
"""Maximum size of one part of a compound message. The length is stored in two bytes."""
GOSSIP_CACHE_MAX: Final = 2 * 1024 * 1024
"""Size of the cache of decoded gossip. Caching pays off because each message arrives about a dozen times."""
CACHED_MESSAGE_MAX: Final = 768
"""Size of the largest message to cache."""

STREAM_MAX: Final = 20 * 1024 * 1024
"""Maximum size of a stream's content, whether encrypted, compressed or plain (memberlist's maxPushStateBytes)."""
STREAM_FRAMING_MAX: Final = 1024
"""Allowance for the label and the encryption and compression headers around a stream's content."""
NODES_MAX: Final = 1 << 20
"""Maximum number of members in a push/pull, as in memberlist."""
MEMBER_SIZE_MIN: Final = 20
"""A lower bound on an encoded member's size in bytes, used to reject impossible member counts."""
MEMBER_OVERHEAD: Final = 400
"""Estimated memory use of a decoded member beyond its encoded size."""
ENTRY_OVERHEAD: Final = 200
"""Estimated extra bytes that each entry in Serf's state takes up once decoded, on top of its encoded size."""
STREAM_ERRORS_MAX: Final = 64
"""Maximum number of errors reported per push/pull. Further invalid members and names are skipped silently."""
MEMBER_CACHE_MAX: Final = 16 * 1024 * 1024
"""Size of the cache of decoded members, which rarely change between push/pulls. It holds about 18,000 members."""

USER_MAX: Final = PACKET_MAX
"""Maximum size of a user message on a stream. Neither memberlist nor Serf sends user messages over TCP."""

NAME_MAX: Final = 1024
"""Maximum size of a member's name. The protocol has no limit, but a longer name would not fit into a packet."""
FILTER_NAMES_MAX: Final = 2048
"""Maximum number of names in a query filter. This is generous: by default, a whole query is at most 1,024 bytes."""
VERSIONS_MAX: Final = 16
"""Maximum size of a member's list of protocol versions. Six bytes are in use; the rest is room for extensions."""
ERROR_TEXT_MAX: Final = 4096
"""The text of an error reply is truncated to this many characters, because it is logged."""

EVENT_SLOT_MAX: Final = 512 * 1024
"""Maximum size of an encoded event slot, which holds the few events (under 10 KiB each) that share a Lamport time."""
SLOT_EVENTS_MAX: Final = 1024
"""Maximum number of events in one slot of the event buffer."""
EVENTS_MAX: Final = 80_000
"""Maximum total number of events in a push/pull. This is more than the local event buffer can hold."""

KEY_SIZES: Final = (16, 24, 32)
"""The key sizes of AES-128, AES-192 and AES-256."""
KEYS_MAX: Final = 256
"""Maximum number of keys in a keyring, since each may have to be tried on a packet. memberlist has no limit."""
TRIED_BYTES_MAX: Final = 4 * STREAM_MAX
"""Maximum number of bytes to decrypt while searching for a message's key. This allows four keys for the largest
push/pull, and all keys for messages under 320 KiB. memberlist has no limit and can be stalled for seconds."""
ENCODED_MAX: Final = 256
"""How many alive, suspect and dead messages are kept in their encoded form."""
