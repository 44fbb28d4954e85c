"""The supervisor's side of the switch."""

import array
import gc
import os
import signal
import socket
import traceback
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NoReturn

import trio

from moot.common.errors import ConfigError
from moot.common.system import close_descriptors, raise_file_limit
from moot.lab.cluster.lines import decode_line, encode_line
from moot.lab.language.errors import ClusterError
from moot.lab.network.switch.pcap import CaptureWriter
from moot.lab.network.switch.switch import READ_SIZE, Answer, Envelope, Request, Switch
from moot.lab.processes import linux
from moot.lab.processes.orphans import die_with, outlast_shutdown_signals

ANSWER_TIMEOUT: Final = 30.0
"""How long to wait for the switch, in seconds."""


class SwitchProcess:
    """Forks the switch, so create it before starting any thread. Raises ConfigError if `capture` is not writable."""

    def __init__(self, capture: Path | None) -> None:
        try:
            writer = None if capture is None else CaptureWriter(capture)
        except OSError as error:
            raise ConfigError(f"cannot write the capture {capture}: {error.strerror}") from None
        ours, theirs = socket.socketpair()
        supervisor = os.getpid()
        self._pid = os.fork()
        if self._pid == 0:
            _run_switch(theirs, writer, supervisor)
        theirs.close()
        if writer is not None:
            writer.close()
        self._control = trio.socket.from_stdlib_socket(ours)
        self._asking = trio.Lock()

    async def ask(self, request: Request, queues: Sequence[socket.socket] = ()) -> Answer:
        """Send a request, and wait until it has taken effect. Raises ClusterError."""
        async with self._asking:
            # Shielded, because the next request would get the answer to a cancelled one.
            with trio.CancelScope(relative_deadline=ANSWER_TIMEOUT, shield=True):
                try:
                    await self._send(encode_line(Envelope(request)), queues)
                    return decode_line(await self._receive(), Answer)
                except OSError:
                    raise ClusterError("the process moot-switch, which carries all packets, has exited") from None
            os.kill(self._pid, signal.SIGKILL)  # or `stop` would wait for it
            raise ClusterError(f"the switch has not answered within {ANSWER_TIMEOUT:g} s")

    async def stop(self) -> None:
        """End the switch, and wait until it has completed the capture."""
        async with self._asking:
            self._control.close()
            await trio.to_thread.run_sync(os.waitpid, self._pid, 0)

    async def _send(self, line: bytes, queues: Sequence[socket.socket]) -> None:
        descriptors = array.array("i", [queue.fileno() for queue in queues])
        rights = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, descriptors)] if queues else []
        sent = await self._control.sendmsg([line], rights)
        while sent < len(line):
            sent += await self._control.send(line[sent:])

    async def _receive(self) -> bytes:
        line = b""
        while not line.endswith(b"\n"):
            data = await self._control.recv(READ_SIZE)
            if not data:
                raise ConnectionResetError
            line += data
        return line


def _run_switch(control: socket.socket, capture: CaptureWriter | None, supervisor: int) -> NoReturn:
    try:
        gc.freeze()  # a full collection would stall the switch while it walks the supervisor's objects
        die_with(supervisor)
        outlast_shutdown_signals()
        close_descriptors(keep=[file.fileno() for file in (control, capture) if file is not None])
        raise_file_limit()  # each host needs two
        linux.set_process_name("moot-switch")
        Switch(control, capture).run()
    except BaseException:  # must not unwind into the parent's code
        traceback.print_exc()
    finally:
        os._exit(0)
