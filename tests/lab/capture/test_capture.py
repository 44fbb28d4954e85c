"""Reading gossip from captured packets, which may be fragmented, lost, encrypted or hostile."""

import socket
import struct
from collections.abc import Sequence
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from moot.gossip.config import WireConfig
from moot.gossip.messages.swim import Ack, PacketMessage, Ping, PushPull, Suspect
from moot.gossip.wire.keyring import Keyring
from moot.gossip.wire.packet import PacketCodec
from moot.gossip.wire.stream import frame
from moot.lab.capture.decoding import Decoder
from moot.lab.capture.ip import ACK, RST, SYN
from moot.lab.history.history import History
from moot.lab.history.records import Life, LifeEvent, Value
from moot.lab.language.keys import key_of
from moot.lab.network.switch.packets import MORE_FRAGMENTS, HeaderReader, port_unreachable
from moot.lab.network.switch.pcap import FILE_HEADER, LOST, RECORD_HEADER
from tests.cli.commands import moot

BEGAN = 1_700_000_000
GOSSIP = 7946
CLIENT = 40_000
WIRE = WireConfig(compress=True, label=b"east")
KEYRING = Keyring([key_of("first")], lambda: bytes(12))
SUSPICION: list[PacketMessage] = [Ping(7, "n-2"), Suspect(1, "n-2", "n-1")]


def ip(source: int, to: int, protocol: int, payload: bytes, fragment: int = 0) -> bytes:
    """A packet between the hosts with these numbers."""
    header = struct.pack("!BxHHHxBxx", 0x45, 20 + len(payload), 1, fragment, protocol)
    return header + bytes((10, 0, 0, source, 10, 0, 0, to)) + payload


def udp(data: bytes, port: int = GOSSIP) -> bytes:
    return ip(1, 2, socket.IPPROTO_UDP, struct.pack("!HH4x", port, port) + data)


def from_client(sequence: int, flags: int, data: bytes = b"") -> bytes:
    return ip(1, 2, socket.IPPROTO_TCP, struct.pack("!HHI4xBB6x", CLIENT, GOSSIP, sequence, 0x50, flags) + data)


def from_server(sequence: int, flags: int, data: bytes = b"") -> bytes:
    return ip(2, 1, socket.IPPROTO_TCP, struct.pack("!HHI4xBB6x", GOSSIP, CLIENT, sequence, 0x50, flags) + data)


def write_run(folder: Path, packets: Sequence[bytes]) -> Path:
    """Write a history, and a capture with one packet per second from 1 s on. Returns the history's path."""
    history = History(["n-1", "n-2"], "test", backend="real", began=BEGAN)
    for number in (1, 2):
        history.add(Life(0.0, f"n-{number}", LifeEvent.STARTED, address=f"10.0.0.{number}:{GOSSIP}"))
    history.add(Value(0.5, "n-1", "leader", "n-2"))
    (folder / "run.jsonl").write_text("\n".join(history.dump()))
    records = [RECORD_HEADER.pack(BEGAN + at, 0, len(data), len(data)) + data for at, data in enumerate(packets, 1)]
    (folder / "run.pcap").write_bytes(FILE_HEADER + b"".join(records))
    return folder / "run.jsonl"


def traced(file: Path, *options: str) -> list[str]:
    """The rows from 1 s on, without their times and with single spaces."""
    done = moot("lab", "trace", str(file), "--from", "1s", *options)
    assert done.returncode == 0, done.stderr
    return [" ".join(row.split()[1:]) for row in done.stdout.splitlines()[1:]]


def test_datagrams_are_drawn_with_their_outcome_and_other_traffic_is_counted(tmp_path: Path) -> None:
    packet = udp(PacketCodec(WIRE, None).encode(SUSPICION, crc=True))
    error = port_unreachable(packet, HeaderReader().read(packet))
    run = write_run(tmp_path, [packet, packet + LOST, error, udp(b"hello"), udp(b"name?", port=53)])
    assert traced(run) == [
        "●────▶ Ping 7 n-2; Suspect n-2 incarnation 1 by n-1 (udp)",
        "●────✗ Ping 7 n-2; Suspect n-2 incarnation 1 by n-1 (udp, lost)",
        "◀────● port unreachable (icmp)",
        "●────▶ 5 bytes, not memberlist's protocol (udp)",
    ]
    whole = moot("lab", "trace", str(run))
    assert 'n-1: leader = "n-2"' in whole.stdout
    assert whole.stderr == "not drawn: 1 other packet (udp 53: 1)\n"
    alone = moot("lab", "trace", str(run.with_suffix(".pcap")), "--member", "2", "--to", "0.5s").stdout.splitlines()
    assert alone[0].split() == ["10.0.0.1", "10.0.0.2"]
    assert len(alone) == 2


def test_a_datagram_is_reassembled_and_is_lost_with_any_fragment(tmp_path: Path) -> None:
    payload = udp(PacketCodec(WireConfig(), None).encode([Ack(9, bytes(2000))], crc=True))[20:]
    first = ip(1, 2, socket.IPPROTO_UDP, payload[:1480], MORE_FRAGMENTS)
    last = ip(1, 2, socket.IPPROTO_UDP, payload[1480:], 1480 // 8)
    run = write_run(tmp_path, [last, first, first + LOST, last])
    assert traced(run) == ["●────▶ Ack 9 (udp)", "●────✗ Ack 9 (udp, lost)"]


def test_a_stream_is_reassembled_and_decrypted_with_the_key_of_the_scenario(tmp_path: Path) -> None:
    request = frame(PushPull(True, [], None), WIRE, KEYRING, dialer=True)
    reply = frame(PushPull(False, [], None), WIRE, KEYRING, dialer=False)
    start = 2**32 - 5  # the sequence numbers wrap around
    packets = [
        from_client(start, SYN) + LOST,
        from_client(start, SYN),
        from_server(0, SYN | ACK),
        from_client(start + 1, ACK, request[:10]) + LOST,
        from_client(6, ACK, request[10:]),
        from_client(start + 1, ACK, request[:20]),
        from_server(1, ACK, reply) + LOST,
        from_client(100, SYN),
        from_server(0, RST | ACK),
        udp(PacketCodec(WIRE, KEYRING).encode([Ack(3)], crc=True)),
    ]
    run = write_run(tmp_path, packets)
    assert sum("bytes, encrypted" in row for row in traced(run)) == 3
    (tmp_path / "checks.py").write_text("raise SystemExit('a checker has run')")
    scenario = '[cluster]\nkeys = ["first"]\nprogram = "missing.toml"\n[[expect]]\ncheck = "checks.py:any"'
    run.with_suffix(".toml").write_text(scenario, "utf-8-sig")  # with a byte order mark
    assert traced(run) == [
        "●────✗ connect (tcp, lost)",
        "●────▶ PushPull (join) 0 members (tcp, retransmitted)",
        "✗────● PushPull 0 members (tcp, lost)",
        "◀────● connection refused (tcp)",
        "●────▶ Ack 3 (udp)",
    ]


def test_a_ciphertext_is_not_mistaken_for_a_ping() -> None:
    assert Decoder([]).datagram(b"\x01\x80" + bytes(78)) == "80 bytes, encrypted"


def test_names_in_packets_cannot_control_the_terminal(tmp_path: Path) -> None:
    packet = udp(PacketCodec(WIRE, None).encode([Suspect(1, "\x1b[2J", "\n")], crc=True))
    assert traced(write_run(tmp_path, [packet])) == ["●────▶ Suspect \\x1b[2J incarnation 1 by \\n (udp)"]


SAMPLES = [
    udp(PacketCodec(WIRE, None).encode(SUSPICION, crc=False)),
    ip(1, 2, socket.IPPROTO_UDP, bytes(16), MORE_FRAGMENTS),
    port_unreachable(udp(b""), HeaderReader().read(udp(b""))),
    from_client(1, ACK, frame(Ping(1, "n-2"), WireConfig(), None, dialer=True)),
    from_server(0, SYN | ACK),
]


@st.composite
def damaged_packets(draw: st.DrawFn) -> bytes:
    packet = bytearray(draw(st.sampled_from(SAMPLES)))
    positions = st.integers(0, len(packet) - 1)
    for position, byte in draw(st.dictionaries(positions, st.integers(0, 255), max_size=3)).items():
        packet[position] = byte
    return bytes(packet[: draw(st.none() | positions)])


@pytest.mark.slow
@given(packets=st.lists(damaged_packets(), max_size=20))
def test_damaged_packets_are_no_error(packets: list[bytes], tmp_path_factory: pytest.TempPathFactory) -> None:
    traced(write_run(tmp_path_factory.getbasetemp(), [from_client(0, SYN), *packets]))


@pytest.mark.parametrize(
    ("capture", "hint"),
    [
        (None, "record one with"),
        (b"text", "not a capture that moot wrote"),
        (FILE_HEADER + RECORD_HEADER.pack(BEGAN, 0, 2**31, 0), "damaged"),
        (FILE_HEADER + RECORD_HEADER.pack(BEGAN + 3600, 0, 0, 0), "not recorded during the run"),
    ],
    ids=["missing", "foreign", "damaged", "of another run"],
)
def test_a_wrong_capture_is_refused(tmp_path: Path, capture: bytes | None, hint: str) -> None:
    run = write_run(tmp_path, [])
    run.with_suffix(".pcap").unlink()
    if capture is not None:
        run.with_suffix(".pcap").write_bytes(capture)
    done = moot("lab", "trace", str(run))
    assert done.returncode == 2
    assert hint in done.stderr
