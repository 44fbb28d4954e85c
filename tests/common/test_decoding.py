"""Decoding is safe in threads. Each test runs in a new process, because a failure is a crash or a deadlock."""

import subprocess
import sys

FIRST_USE_AT_ONCE = """
import sys, threading
from msgspec import defstruct
from moot.common.decoding import convert, decode_json, msgpack_decoder

sys.setswitchinterval(1e-6)
for _ in range(30):
    kind = int
    for _ in range(10):
        kind = defstruct("Nested", [("inner", kind | None)])
    ways = [
        lambda: convert({"inner": {"inner": None}}, kind),
        lambda: decode_json(b'{"inner": {"inner": null}}', kind),
        lambda: msgpack_decoder(kind).decode(b"\\x81\\xa5inner\\x81\\xa5inner\\xc0"),
    ]
    barrier = threading.Barrier(3 * len(ways))
    threads = [threading.Thread(target=lambda way=way: (barrier.wait(), way())) for way in 3 * ways]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
"""
FORK_WHILE_DECODING = """
import os, signal, threading, time
from moot.common.decoding import convert

is_decoding = threading.Event()

def slowly(kind, value):
    is_decoding.set()
    time.sleep(0.1)
    return kind(convert(value, int))

threading.Thread(target=lambda: convert(1, complex, dec_hook=slowly)).start()
is_decoding.wait()
if os.fork():
    raise SystemExit(os.wait()[1] != 0)
signal.alarm(20)
convert(1, int)
"""


def test_threads_can_use_a_type_for_the_first_time_at_once() -> None:
    done = subprocess.run([sys.executable, "-c", FIRST_USE_AT_ONCE], capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")


def test_a_process_that_was_forked_while_a_thread_decoded_can_decode() -> None:
    subprocess.run([sys.executable, "-c", FORK_WHILE_DECODING], check=True)
