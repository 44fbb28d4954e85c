"""Layouts describe Go's structures, so that one declaration serves for both decoding and encoding."""

from collections.abc import Callable

from moot.gossip.address import Address
from moot.gossip.errors import LimitExceeded, WireError
from moot.gossip.wire.limits import NAME_MAX
from moot.gossip.wire.pack import Fields, as_fields, octets, text_of, u16

PORT_KEYS = {b"Addr": b"Port", b"Target": b"Port", b"IP": b"Port", b"SourceAddr": b"SourcePort"}
"""Go's structures store the IP address and the port separately. This maps each IP field to its port field."""


class Layout[T]:
    """The fields of a structure in the order of Go's declaration, each with the function that reads it.

    `create` is called with the values in the same order. An address and its port count as one value.
    """

    def __init__(self, create: Callable[..., T], **readers: Callable[[Fields, bytes], object]) -> None:
        self.create = create
        self._readers = {name.encode(): read for name, read in readers.items()}
        self.keys = [key for name in self._readers for key in (name, PORT_KEYS.get(name)) if key]
        self._blank: dict[bytes, object] = dict.fromkeys(sorted(self.keys))

    def read(self, structure: object) -> T:
        """Validate and convert the result of `unpack`. Raises WireError."""
        fields = as_fields(structure, self.keys)
        return self.create(*[read(fields, key) for key, read in self._readers.items()])

    def write(self, *values: object) -> Fields:
        """Build the map to pass to `pack`. As in Go, keys are sorted, and empty bytes and sequences are nil."""
        fields = self._blank.copy()
        for key, value in zip(self._readers, values, strict=True):
            if isinstance(value, Address):
                value, fields[PORT_KEYS[key]] = value
            if value or not isinstance(value, (bytes, list, tuple)):
                fields[key] = value
        return fields


def address(fields: Fields, key: bytes) -> Address:
    """Read an IP address, which may be empty, and its port."""
    ip = octets(fields, key)
    if len(ip) not in (0, 4, 16):
        raise WireError("address", f"an address of {len(ip)} bytes")
    return Address(ip, u16(fields, PORT_KEYS[key]))


def node_name(fields: Fields, key: bytes) -> str:
    value = fields.get(key)
    if type(value) is bytes and len(value) > NAME_MAX:
        raise LimitExceeded("name", f"a name of more than {NAME_MAX} bytes")
    return text_of(value)
