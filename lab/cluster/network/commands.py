"""Runs the commands of `Network.run_command`."""

import os
import signal
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import IO, Final

import trio

OUTPUT_MAX: Final = 4 * 1024 * 1024
"""How many bytes to keep of each of a command's two outputs. A command that writes more is killed."""


def start_command(command: Sequence[str], folder: Path) -> "subprocess.Popen[bytes]":
    """Start a command in a process group of its own. This blocks briefly. Raises OSError."""
    return subprocess.Popen(
        command,
        cwd=folder,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        start_new_session=True,
    )


async def finish_command(process: "subprocess.Popen[bytes]") -> subprocess.CompletedProcess[bytes]:
    """Collect the output of a command from `start_command`. Its exit, or a cancellation, kills its process group."""
    stdout = bytearray()
    stderr = bytearray()

    def kill() -> None:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)

    async def collect(pipe: IO[bytes] | None, output: bytearray) -> None:
        assert pipe is not None
        async with trio.lowlevel.FdStream(os.dup(pipe.fileno())) as stream:
            async for data in stream:
                output += data
                if len(output) > OUTPUT_MAX:
                    kill()
                    return

    with process:  # closes the pipes, and reaps the process
        exited = os.pidfd_open(process.pid)
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(collect, process.stdout, stdout)
                nursery.start_soon(collect, process.stderr, stderr)
                await trio.lowlevel.wait_readable(exited)
                kill()  # its children would keep the pipes open
        finally:
            kill()
            with trio.CancelScope(shield=True):
                await trio.lowlevel.wait_readable(exited)
            os.close(exited)
    return subprocess.CompletedProcess(process.args, process.returncode, bytes(stdout), bytes(stderr))
