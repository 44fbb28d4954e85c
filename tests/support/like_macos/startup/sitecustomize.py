"""Makes a Python process on Linux resemble one on macOS. Python imports this file at startup.

Only moot and its tests see another `sys.platform`, and miss Linux's own names. trio and the standard
library must keep using the kernel that is really there.
"""

import ctypes
import errno
import fcntl
import importlib
import os
import socket
import sys
import time
from functools import partial
from typing import Any, NoReturn

OUR_PACKAGES = ("moot", "tests")
MISSING = object()
F_GETPATH = 50
OPEN_MAX = 10_240
SOCKET_PATH_MAX = 103
LOCAL_BUFFER = 8192

real_fcntl = fcntl.fcntl
real_socketpair = socket.socketpair
real_symbol = ctypes.CDLL.__getitem__


def fail(code: int) -> NoReturn:
    raise OSError(code, os.strerror(code))


# names


def look_up(ours: dict[str, object], theirs: dict[str, object], name: str) -> object:
    """The `__getattr__` of a changed module."""
    caller = sys._getframe(1).f_globals.get("__spec__")
    is_ours = caller is not None and caller.name.partition(".")[0] in OUR_PACKAGES
    value = (ours if is_ours else theirs).get(name, MISSING)
    if value is MISSING:
        raise AttributeError(name)
    return value


def change_names() -> None:
    changes: dict[str, dict[str, object]] = {
        "sys": {"platform": "darwin"},
        "socket": {"TCP_KEEPALIVE": vars(socket)["TCP_KEEPIDLE"]},
        "time": {"CLOCK_UPTIME_RAW": time.CLOCK_MONOTONIC_RAW},
        "fcntl": {"F_GETPATH": F_GETPATH},
    }
    for missing in os.environ["LIKE_MACOS_MISSING"].split():
        module, name = missing.split(".")
        changes.setdefault(module, {})[name] = MISSING
    for module, ours in changes.items():
        namespace = vars(importlib.import_module(module))
        theirs = {name: namespace.pop(name) for name in ours if name in namespace}
        namespace["__getattr__"] = partial(look_up, ours, theirs)


# calls


def file_control(file: int, command: int, *arguments: Any) -> object:
    if command == F_GETPATH:
        return os.readlink(b"/proc/self/fd/%d" % file).ljust(len(arguments[0]), b"\0")
    return real_fcntl(file, command, *arguments)


def socket_pair(family: int = socket.AF_UNIX, kind: int = socket.SOCK_STREAM) -> tuple[socket.socket, socket.socket]:
    pair = real_socketpair(family, kind) if kind != socket.SOCK_SEQPACKET else fail(errno.EPROTONOSUPPORT)
    for end in pair:
        end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, LOCAL_BUFFER // 2)  # Linux doubles the value
    return pair


def symbol(library: ctypes.CDLL, name: str) -> object:
    if name in ("prctl", "unshare", "setns", "capset"):
        raise AttributeError(f"dlsym(RTLD_DEFAULT, {name}): symbol not found")
    return real_symbol(library, name)


def audit(event: str, arguments: tuple[Any, ...]) -> None:
    """There is no /proc, and 127.0.0.1 is the only loopback address. Socket paths and open files have limits."""
    if event in ("open", "os.listdir", "os.scandir"):
        if str(arguments[0]).startswith("/proc/"):
            fail(errno.ENOENT)
    elif event in ("socket.bind", "socket.connect", "socket.sendto"):
        check_address(arguments[1])
    elif event == "resource.setrlimit" and not 0 <= arguments[1][0] <= OPEN_MAX:
        raise ValueError("current limit exceeds maximum limit")


def check_address(address: object) -> None:
    if isinstance(address, str):
        if address.startswith("/proc/"):
            fail(errno.ENOENT)
        if len(address) > SOCKET_PATH_MAX:
            raise OSError("AF_UNIX path too long")
    elif isinstance(address, tuple):
        host = str(address[0]).removeprefix("::ffff:")
        if host.startswith("127.") and host != "127.0.0.1":
            fail(errno.EADDRNOTAVAIL)


change_names()
vars(fcntl)["fcntl"] = file_control
vars(socket)["socketpair"] = socket_pair
vars(os)["process_cpu_count"] = os.cpu_count  # as where `sched_getaffinity` is missing
setattr(ctypes.CDLL, "__getitem__", symbol)  # noqa: B010  # mypy forbids the assignment
sys.addaudithook(audit)
