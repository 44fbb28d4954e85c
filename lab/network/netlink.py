"""The few requests that set up a host's links. They apply to the calling thread's network namespace.

The command `ip` cannot do this, because it has no capabilities unless the user is root. All functions raise OSError.
"""

import array
import fcntl
import os
import socket
import struct
from contextlib import suppress
from typing import Final

# The names are those of the kernel's headers; see rtnetlink(7).
RTM_NEWLINK: Final = 16
RTM_NEWADDR: Final = 20
RTM_DELADDR: Final = 21
RTM_NEWROUTE: Final = 24
NLM_F_REQUEST: Final = 0x1
NLM_F_ACK: Final = 0x4
NLM_F_CREATE: Final = 0x400
IFLA_ADDRESS: Final = 1
IFLA_IFNAME: Final = 3
IFLA_LINKINFO: Final = 18
IFLA_AF_SPEC: Final = 26
IFLA_INFO_KIND: Final = 1
IFLA_INFO_DATA: Final = 2
IFLA_INET_CONF: Final = 1
IFLA_INET6_ADDR_GEN_MODE: Final = 8
IN6_ADDR_GEN_MODE_NONE: Final = 1
VETH_INFO_PEER: Final = 1
IPV4_DEVCONF_ROUTE_LOCALNET: Final = 26
IFA_LOCAL: Final = 2
IFA_BROADCAST: Final = 4
IFA_FLAGS: Final = 8
IFA_F_NOPREFIXROUTE: Final = 0x200
RTA_OIF: Final = 4
RTA_GATEWAY: Final = 5
RTA_PREFSRC: Final = 7
RT_TABLE_MAIN: Final = 254
RTPROT_STATIC: Final = 4
RTN_UNICAST: Final = 1
RTNH_F_ONLINK: Final = 4
IFF_UP: Final = 0x1
IFF_NOARP: Final = 0x80
SIOCETHTOOL: Final = 0x8946
ETHTOOL_GFEATURES: Final = 0x3A
ETHTOOL_SFEATURES: Final = 0x3B
NETIF_F_SG: Final = 1 << 0
NETIF_F_HW_CSUM: Final = 1 << 3
NETIF_F_GSO: Final = 1 << 11
NETIF_F_TSO: Final = 1 << 16
MESSAGE_HEADER: Final = struct.Struct("IHHII")
ATTRIBUTE_HEADER: Final = struct.Struct("HH")


def add_veth(name: str, mac: bytes, peer: str) -> None:
    """Create two links, each of which receives what the other sends."""
    other_end = _attribute(VETH_INFO_PEER, _link_header(), _name(peer))
    kind = _attribute(IFLA_LINKINFO, _attribute(IFLA_INFO_KIND, b"veth"), _attribute(IFLA_INFO_DATA, other_end))
    _request(RTM_NEWLINK, _link_header(), _name(name), _attribute(IFLA_ADDRESS, mac), kind, flags=NLM_F_CREATE)


def set_up(link: str) -> None:
    """Switch a link on, without ARP."""
    _request(RTM_NEWLINK, _link_header(IFF_UP | IFF_NOARP), _name(link))


def route_localnet(link: str) -> None:
    """Let addresses in 127.0.0.0/8 cross a link. The sysctl would not do, because containers forbid changing it."""
    setting = _attribute(IFLA_INET_CONF, _attribute(IPV4_DEVCONF_ROUTE_LOCALNET, struct.pack("I", 1)))
    _request(RTM_NEWLINK, _link_header(), _name(link), _attribute(IFLA_AF_SPEC, _attribute(socket.AF_INET, setting)))


def omit_ipv6_address(link: str) -> None:
    """Keep a link from getting an IPv6 address, which programs would try to use. Call this before `set_up`."""
    setting = _attribute(socket.AF_INET6, _attribute(IFLA_INET6_ADDR_GEN_MODE, bytes([IN6_ADDR_GEN_MODE_NONE])))
    with suppress(OSError):  # the kernel may lack IPv6
        _request(RTM_NEWLINK, _link_header(), _name(link), _attribute(IFLA_AF_SPEC, setting))


def add_address(link: str, address: str, prefix: int) -> None:
    _request(RTM_NEWADDR, _address(link, address, prefix), flags=NLM_F_CREATE)


def add_address_without_route(link: str, address: str, prefix: int, *, broadcast: str) -> None:
    """Packets to the other addresses of the network then take the default route."""
    _request(
        RTM_NEWADDR,
        _address(link, address, prefix),
        _attribute(IFA_BROADCAST, socket.inet_aton(broadcast)),
        _attribute(IFA_FLAGS, struct.pack("I", IFA_F_NOPREFIXROUTE)),
        flags=NLM_F_CREATE,
    )


def remove_address(link: str, address: str, prefix: int) -> None:
    _request(RTM_DELADDR, _address(link, address, prefix))


def add_default_route(link: str, *, gateway: str, source: str) -> None:
    _request(
        RTM_NEWROUTE,
        struct.pack("BBxxBBxBI", socket.AF_INET, 0, RT_TABLE_MAIN, RTPROT_STATIC, RTN_UNICAST, RTNH_F_ONLINK),
        _attribute(RTA_GATEWAY, socket.inet_aton(gateway)),
        _attribute(RTA_PREFSRC, socket.inet_aton(source)),
        _attribute(RTA_OIF, struct.pack("I", socket.if_nametoindex(link))),
        flags=NLM_F_CREATE,
    )


def set_tcp_offload(on_host: socket.socket, link: str, *, is_on: bool) -> None:
    """Let a link in a socket's network take over checksums and the splitting of TCP data, or nothing at all."""
    _, words = _ethtool(on_host, link, [ETHTOOL_GFEATURES, 0])
    changeable = _ethtool(on_host, link, [ETHTOOL_GFEATURES, words, *[0] * 4 * words])[2::4]
    wanted = NETIF_F_SG | NETIF_F_HW_CSUM | NETIF_F_GSO | NETIF_F_TSO if is_on else 0
    command = [ETHTOOL_SFEATURES, words]
    for word, features in enumerate(changeable):
        command += [features, features & (wanted >> 32 * word)]
    _ethtool(on_host, link, command)


def _ethtool(on_host: socket.socket, link: str, words: list[int]) -> list[int]:
    """The kernel writes its answer over the command."""
    command = array.array("I", words)
    pointer, _ = command.buffer_info()
    fcntl.ioctl(on_host, SIOCETHTOOL, struct.pack("16sP16x", link.encode(), pointer))
    return command.tolist()


def _link_header(flags: int = 0) -> bytes:
    return struct.pack("BxHiII", socket.AF_UNSPEC, 0, 0, flags, flags)


def _name(link: str) -> bytes:
    return _attribute(IFLA_IFNAME, link.encode() + b"\0")


def _address(link: str, address: str, prefix: int) -> bytes:
    header = struct.pack("BBxxI", socket.AF_INET, prefix, socket.if_nametoindex(link))
    return header + _attribute(IFA_LOCAL, socket.inet_aton(address))


def _attribute(kind: int, *parts: bytes) -> bytes:
    body = b"".join(parts)
    padding = bytes(-len(body) % 4)
    return ATTRIBUTE_HEADER.pack(ATTRIBUTE_HEADER.size + len(body), kind) + body + padding


def _request(kind: int, *parts: bytes, flags: int = 0) -> None:
    body = b"".join(parts)
    header = MESSAGE_HEADER.pack(MESSAGE_HEADER.size + len(body), kind, NLM_F_REQUEST | NLM_F_ACK | flags, 0, 0)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:  # type: ignore[attr-defined, unused-ignore]  # Linux only
        kernel.send(header + body)
        (result,) = struct.unpack_from("i", kernel.recv(4096), MESSAGE_HEADER.size)
    if result < 0:
        raise OSError(-result, os.strerror(-result))
