"""A DNS server for the hosts of a network (RFC 1035, section 4)."""

import socket
import struct
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from ipaddress import ip_address

from tests.support.networks.network import Network, gateway

Records = Mapping[str, Sequence[str] | None]
"""The IP addresses of each name. Queries for a name that maps to None get no response."""

HEADER_SIZE = 12
RECORD_TYPES = {4: 1, 6: 28}
"""The types A and AAAA, by IP version."""
CLASS_INTERNET = 1
FOUND, NO_SUCH_NAME = 0x8180, 0x8183
NAME_IN_QUESTION = 0xC000 | HEADER_SIZE


@contextmanager
def serve_dns(network: Network, records: Records) -> Iterator[None]:
    """Run a DNS server on the router, and make the network's present hosts use it."""
    stopped = threading.Event()

    def serve() -> None:
        while not stopped.is_set():
            with suppress(TimeoutError):
                query, client = server.recvfrom(512)
                if response := _respond(query, records):
                    server.sendto(response, client)

    with network.router.open_socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
        server.bind((gateway(1), 53))
        server.settimeout(0.1)
        for host in network.hosts:
            host.file("resolv.conf").write_text(f"nameserver {gateway(1)}\n")
        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        try:
            yield
        finally:
            stopped.set()
            thread.join()


def _respond(query: bytes, records: Records) -> bytes | None:
    labels, offset = [], HEADER_SIZE
    while length := query[offset]:
        labels.append(query[offset + 1 : offset + 1 + length].decode())
        offset += 1 + length
    (record_type,) = struct.unpack_from("!H", query, offset + 1)
    question = query[HEADER_SIZE : offset + 5]

    addresses = records.get(".".join(labels), [])
    if addresses is None:
        return None
    answers = [
        struct.pack("!HHHIH", NAME_IN_QUESTION, record_type, CLASS_INTERNET, 0, len(ip.packed)) + ip.packed
        for ip in map(ip_address, addresses)
        if RECORD_TYPES[ip.version] == record_type
    ]
    header = query[:2] + struct.pack("!5H", FOUND if addresses else NO_SUCH_NAME, 1, len(answers), 0, 0)
    return header + question + b"".join(answers)
