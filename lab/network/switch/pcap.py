"""Capture files for Wireshark, tshark and tcpdump: IPv4 packets with Unix times, in the classic pcap format.

Each packet appears once, as it was sent. If it was dropped, the four bytes `lost` follow it. They are outside the
length that the IP header gives, so other tools ignore them. In Wireshark, `frame.len > ip.len` finds these packets.
"""

import os
import struct
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from moot.common.errors import ConfigError

MAGIC: Final = 0xA1B2C3D4
LINKTYPE_RAW: Final = 101
RECORD_MAX: Final = 65_535
FILE_HEADER: Final = struct.pack("<IHHiIII", MAGIC, 2, 4, 0, 0, RECORD_MAX, LINKTYPE_RAW)
RECORD_HEADER: Final = struct.Struct("<IIII")
"""Seconds, microseconds, the size in the file, and the original size."""
UNWRITTEN_MAX: Final = 64 * 1024 * 1024
"""How many bytes can wait for the reader of a pipe."""
LOST: Final = b"lost"
IP_LENGTH: Final = slice(2, 4)


class CapturedPacket(NamedTuple):
    """`at` is the Unix time at which the packet was sent, and `data` begins with its IPv4 header."""

    at: float
    data: bytes
    is_lost: bool


class CaptureWriter:
    """Replaces the file at `path` with one that only the user can read. Raises OSError if that is not possible.

    A later error only ends the capture, and `problem` then describes it.
    """

    def __init__(self, path: Path) -> None:
        self.problem: str | None = None
        self._path = path
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
        self._file = os.fdopen(descriptor, "wb", buffering=0)
        if path.is_file():  # an existing file would keep its mode
            os.fchmod(descriptor, 0o600)
        self._file.write(FILE_HEADER)
        os.set_blocking(descriptor, False)  # a pipe whose reader is slow must not hold up the packets
        self._unwritten = bytearray()

    def fileno(self) -> int:
        return self._file.fileno()

    def add(self, packet: bytes, *, is_lost: bool) -> None:
        if self.problem is None:
            data = packet + LOST if is_lost else packet
            seconds, microseconds = divmod(time.time_ns() // 1000, 1_000_000)
            self._unwritten += RECORD_HEADER.pack(seconds, microseconds, len(data), len(data)) + data

    def flush(self) -> None:
        try:
            while self._unwritten and (written := self._file.write(self._unwritten)):
                del self._unwritten[:written]
        except OSError as error:
            self._give_up(error.strerror)
        if len(self._unwritten) > UNWRITTEN_MAX:
            self._give_up("its reader is too slow")

    def _give_up(self, reason: str | None) -> None:
        self.problem = f"the capture {self._path} has ended early: {reason}"
        self._unwritten.clear()

    def close(self) -> None:
        self.flush()
        self._file.close()


def read_packets(path: Path) -> Iterator[CapturedPacket]:
    """Yield the packets of a capture that moot wrote. Raises OSError, or ConfigError for any other file.

    A running cluster may have written only part of the last packet, which is then left out.
    """
    with path.open("rb") as file:
        if file.read(len(FILE_HEADER)) != FILE_HEADER:
            raise ConfigError(f"{path} is not a capture that moot wrote; record one with --capture")
        while len(header := file.read(RECORD_HEADER.size)) == RECORD_HEADER.size:
            seconds, microseconds, size, _ = RECORD_HEADER.unpack(header)
            if size > RECORD_MAX:
                raise ConfigError(f"{path} is damaged: it has a packet of {size} bytes")
            data = file.read(size)
            if len(data) < size:
                return
            length = int.from_bytes(data[IP_LENGTH])
            yield CapturedPacket(seconds + microseconds / 1e6, data[:length], is_lost=data[length:] == LOST)
