"""The switch's end of a host's link. Two things keep a large transfer from costing other packets.

- A host can leave it to the link to split TCP data into segments. The switch then carries up to 64 KiB as one packet,
  and the receiving kernel takes it whole.
- Full packets wait in a queue of their own. Linux's default limit for a queue holds only six of the largest, and TCP
  sends faster until one is lost. Timestamps restore the order of the two queues.
"""

import array
import math
import socket
import struct
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from moot.lab.network import netlink
from moot.lab.network.switch.packets import size_of_tcp_headers

MAC: Final = bytes.fromhex("020000000001")
LINK_MTU: Final = 1500
"""The kernel's default for Ethernet, in bytes. Larger datagrams travel in fragments."""
WIRE_BUFFER: Final = 4 * 1024 * 1024
"""The size of each queue in bytes, unless the sysctl net.core.rmem_max is lower."""
FRAME_MAX: Final = 66 * 1024

# The names are those of the kernel's headers; see packet(7) and socket(7).
ETH_P_IP: Final = 0x0800
SOL_PACKET: Final = 263
PACKET_STATISTICS: Final = 6
PACKET_VNET_HDR: Final = 15
SO_ATTACH_FILTER: Final = 26
SO_TIMESTAMPNS: Final = 35
BPF_LOAD_LENGTH: Final = 0x80
BPF_JUMP_IF_AT_LEAST: Final = 0x35
BPF_RETURN: Final = 0x06
STATISTICS: Final = struct.Struct("II")
TIMESPEC: Final = struct.Struct("ll")
TIMESTAMP_SPACE: Final = socket.CMSG_SPACE(TIMESPEC.size)

OFFLOAD: Final = struct.Struct("4xH4x")
"""The struct virtio_net_hdr that precedes each frame. The field is the data per segment in bytes, or 0."""
ETHERNET_HEADER: Final = MAC + MAC + ETH_P_IP.to_bytes(2)
_FRAME: Final = memoryview(bytearray(FRAME_MAX))
"""The buffer for all reads. The switch has one thread, and most reads find an acknowledgement or nothing."""


class Packet(NamedTuple):
    """An IP packet. `offload` says what its sender has left undone. `sent_at` is on the machine's wall clock."""

    data: bytes
    offload: bytes = bytes(OFFLOAD.size)
    sent_at: float = 0.0

    def on_ethernet(self) -> tuple[int, int]:
        """How many packets and bytes this is once it has been split into segments."""
        (segment_size,) = OFFLOAD.unpack(self.offload)
        if not segment_size:
            return 1, len(self.data)
        headers = size_of_tcp_headers(self.data)
        payload = len(self.data) - headers
        segments = math.ceil(payload / segment_size)
        return segments, payload + segments * headers


def open_queues() -> list[socket.socket]:
    """The sockets for a `Wire` in the calling thread's network. Raises OSError."""
    return [_open_queue(full=0, others=FRAME_MAX), _open_queue(full=FRAME_MAX, others=0)]


def _open_queue(*, full: int, others: int) -> socket.socket:
    """The arguments say how many bytes to accept of full packets, and of the others."""
    instructions = [
        (BPF_LOAD_LENGTH, 0, 0, 0),
        (BPF_JUMP_IF_AT_LEAST, 0, 1, len(ETHERNET_HEADER) + LINK_MTU),  # otherwise skip one instruction
        (BPF_RETURN, 0, 0, full),
        (BPF_RETURN, 0, 0, others),
    ]
    queue = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)  # type: ignore[attr-defined, unused-ignore]  # Linux only
    queue.setblocking(False)
    queue.setsockopt(SOL_PACKET, PACKET_VNET_HDR, 1)
    queue.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
    queue.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, WIRE_BUFFER)
    attach_filter(queue.setsockopt, instructions)
    queue.bind(("wire", ETH_P_IP))
    return queue


def attach_filter(setsockopt: Callable[[int, int, bytes], None], instructions: Sequence[Sequence[int]]) -> None:
    """Give a socket a classic BPF program. Raises OSError."""
    program = array.array("B", b"".join(struct.pack("HBBI", *instruction) for instruction in instructions))
    pointer, _ = program.buffer_info()
    setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", len(instructions), pointer))


class Wire:
    """Receives what a host sends, and sends to it. `queues` are from `open_queues`."""

    def __init__(self, queues: Sequence[socket.socket]) -> None:
        self.queues = queues
        self._first_small: Packet | None = None
        self._first_full: Packet | None = None
        """The oldest packet of each queue, if it has been read already."""
        self._allows_offload: bool | None = None

    def receive(self) -> Packet | None:
        """The oldest packet. Call this until it returns None, because `queues` may be empty before that."""
        small_queue, full_queue = self.queues
        full = self._first_full or _read(full_queue)
        small = self._first_small or _read(small_queue)
        if small and not full:  # an older packet may have arrived while the other queue was being read
            full = _read(full_queue)
        if small and (not full or small.sent_at <= full.sent_at):
            self._first_small, self._first_full = None, full
            return small
        self._first_small, self._first_full = small, None
        return full

    def send(self, packet: Packet) -> None:
        """Raises OSError."""
        self.queues[0].sendmsg([packet.offload, ETHERNET_HEADER, packet.data])

    def allow_offload(self, is_allowed: bool) -> None:
        """Without offload, the host sends packets that fit the MTU and have checksums. Raises OSError."""
        if is_allowed != self._allows_offload:
            netlink.set_tcp_offload(self.queues[0], "eth0", is_on=is_allowed)
            self._allows_offload = is_allowed

    def take_drops(self) -> int:
        """How many frames the kernel has dropped since the previous call, because a queue was full."""
        answers = [queue.getsockopt(SOL_PACKET, PACKET_STATISTICS, STATISTICS.size) for queue in self.queues]
        return sum(dropped for _, dropped in map(STATISTICS.unpack, answers))


def _read(queue: socket.socket) -> Packet | None:
    try:
        size, [(_, _, timestamp)], _, _ = queue.recvmsg_into([_FRAME], TIMESTAMP_SPACE)
    except OSError:  # the queue is empty, or the link is down
        return None
    seconds, nanoseconds = TIMESPEC.unpack(timestamp)
    data = bytes(_FRAME[OFFLOAD.size + len(ETHERNET_HEADER) : size])
    return Packet(data, bytes(_FRAME[: OFFLOAD.size]), seconds + nanoseconds / 1e9)
