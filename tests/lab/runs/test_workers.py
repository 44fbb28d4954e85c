"""A worker process returns its result or its error, and its death never leaves the caller waiting."""

import os
import signal
import struct
import threading
import time
from concurrent.futures import Future
from multiprocessing.connection import Connection
from unittest.mock import patch

import click
import pytest

from moot.cli.interruptions import exit_on_signal
from moot.common.errors import MootError
from moot.lab.runs.workers import wait_interruptibly, workers
from tests.support.processes import TIMEOUT

pytestmark = pytest.mark.slow


def die_while_sending_the_result() -> None:
    def send_a_part(connection: Connection, message: bytes) -> None:
        os.write(connection.fileno(), struct.pack("!i", len(message)) + message[:1])
        os._exit(1)

    patch.object(Connection, "_send_bytes", send_a_part).start()


def test_results_and_errors_reach_the_caller() -> None:
    with workers(2) as executor:
        with pytest.raises(ValueError, match="invalid literal"):
            executor.submit(int, "x").result()
        assert list(executor.map(int, "12345")) == [1, 2, 3, 4, 5]


def test_a_worker_can_die_in_the_middle_of_a_result() -> None:
    with pytest.raises(MootError, match="a worker process died"), workers(2) as executor:
        executor.submit(die_while_sending_the_result).result()


def test_a_thread_that_is_stuck_does_not_keep_the_pool_from_ending() -> None:
    """Ctrl-C has this effect if it comes while the caller holds the lock of a future."""
    released, has_ended = threading.Event(), threading.Event()

    def block(_: object) -> None:
        released.wait(30)
        has_ended.set()

    with workers(2) as executor:
        future = executor.submit(time.sleep, 0.1)
        future.add_done_callback(block)
        future.result()
    assert not has_ended.is_set()
    released.set()


def test_a_signal_interrupts_a_wait_even_if_another_thread_receives_it() -> None:
    future: Future[None] = Future()
    sender = threading.Timer(0.1, lambda: signal.pthread_kill(threading.get_ident(), signal.SIGTERM))
    deadline = threading.Timer(TIMEOUT, future.set_result, [None])
    with pytest.raises(click.exceptions.Exit), exit_on_signal("it has ended"):  # noqa: PT012 - the signal can come at any line
        sender.start()
        deadline.start()
        wait_interruptibly(future)
    deadline.cancel()
    assert not future.done()
