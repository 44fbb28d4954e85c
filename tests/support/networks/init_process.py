"""The first process of a host. When it exits, the kernel kills the host's other processes.

Its standard input is a Unix socket to the host's owner. It sends its pid, and then creates one socket per request,
because a process without root cannot create sockets in another network namespace. It exits when the owner closes
the connection or dies.
"""

import os
import signal
import socket


def main() -> None:
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel then reaps orphans
    owner = socket.socket(fileno=0)
    owner.send(os.readlink("/proc/self").encode())  # the pid as the owner sees it; getpid() is 1
    while request := owner.recv(64):
        family, kind, protocol = map(int, request.split())
        with socket.socket(family, kind, protocol) as created:
            socket.send_fds(owner, [b"socket"], [created.fileno()])


if __name__ == "__main__":
    main()
