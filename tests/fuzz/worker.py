"""Fuzzes one target with atheris: `python -m tests.fuzz.worker TARGET CORPUS SECONDS`. See `__main__`."""

import re
import signal
import sys
import traceback
from hashlib import sha1
from pathlib import Path
from random import Random
from typing import Final, NoReturn

import atheris

from tests.fuzz import FOUND, load_target

INPUT_MAX: Final = 16 * 1024
CPU_SECONDS_MAX: Final = 10.0
"""The limit for one input. CPU time, unlike libFuzzer's timeout, does not depend on the machine's load."""
STUCK_SECONDS: Final = 300
"""libFuzzer's timeout, for code that waits or that Python cannot interrupt."""
SHRINK_TRIES_MAX: Final = 200
PLACE: Final = re.compile(r'File "[^"]*/(?:moot|fuzz)/(?:\w+/)*(\w+)\.py", line (\d+), in <?(\w+)')
"""A line of a traceback in moot or in a target."""


class Fuzzer:
    """Saves one input for each place at which the target fails, and continues."""

    def __init__(self, name: str) -> None:
        self._target = load_target(name)
        self.seeds = self._target.seeds()
        self.folder = FOUND / name
        self._places: set[str] = set()

    def warm_up(self) -> None:
        """Make the target import its modules. Instrumenting them can take longer than an input may."""
        for seed in self.seeds:  # libFuzzer runs the seeds again, with the usual limit, and failures count then
            self._failure(seed, cpu_seconds=STUCK_SECONDS)

    def mutate(self, data: bytes, size_max: int, seed: int) -> bytes:
        """Apply one of the target's mutations or, one time in four, one of libFuzzer's."""
        rng = Random(seed)
        if rng.random() < 0.75:
            other = rng.choice([data, rng.choice(self.seeds)])
            for mutation in rng.sample(self._target.MUTATIONS, len(self._target.MUTATIONS)):
                changed = mutation(data, other, rng)
                if changed != data and len(changed) <= size_max:
                    return changed
        return bytes(atheris.Mutate(data, size_max))

    def try_input(self, data: bytes) -> None:
        failure = self._failure(data)
        if not failure or (place := place_of(failure)) in self._places:
            return
        self._places.add(place)
        if _out_of_time.__name__ not in failure:
            data = self._shrink(data, place)
        path = self.folder / f"{place}-{digest(data)}"
        path.write_bytes(data)
        print(f"Found {path}\n{failure}", file=sys.stderr)

    def _failure(self, data: bytes, cpu_seconds: float = CPU_SECONDS_MAX) -> str:
        """The traceback with which the target fails, or an empty string."""
        signal.setitimer(signal.ITIMER_PROF, cpu_seconds)
        try:
            self._target.check(data)
        except Exception:  # every exception is a finding
            return traceback.format_exc()
        finally:
            signal.setitimer(signal.ITIMER_PROF, 0)
        return ""

    def _shrink(self, data: bytes, place: str) -> bytes:
        """Remove ever smaller pieces, as long as the target fails at the same place."""
        size, start = len(data) // 2, 1
        for _ in range(SHRINK_TRIES_MAX):
            if start >= len(data):
                size, start = size // 2, 1
            if size == 0:
                break
            shorter = data[:start] + data[start + size :]
            if place_of(self._failure(shorter)) == place:
                data = shorter
            else:
                start += size
        return data


def place_of(failure: str) -> str:
    """The module, function and line at the end of a traceback, as in `probe-on_ack-120`."""
    places = PLACE.findall(failure)
    if not places:
        return ""
    module, line, function = places[-1]
    return f"{module}-{function}-{line}"


def digest(data: bytes) -> str:
    return sha1(data).hexdigest()[:8]


def _out_of_time(*_: object) -> NoReturn:
    raise AssertionError(f"the input took more than {CPU_SECONDS_MAX} s of CPU time")


def main(name: str, corpus: str, seconds: str) -> None:
    signal.signal(signal.SIGPROF, _out_of_time)
    with atheris.instrument_imports(include=["moot"]):  # stays active, because moot imports some modules on demand
        fuzzer = Fuzzer(name)
        fuzzer.warm_up()
        fuzzer.folder.mkdir(parents=True, exist_ok=True)
        for seed in fuzzer.seeds:
            Path(corpus, f"seed-{digest(seed)}").write_bytes(seed)
        options = {
            "max_total_time": seconds,
            "max_len": INPUT_MAX,
            "mutate_depth": 2,  # more changes at once rarely leave an input valid
            "timeout": STUCK_SECONDS,
            "report_slow_units": STUCK_SECONDS,
            "artifact_prefix": f"{fuzzer.folder}/",
        }
        arguments = [name, str(Path(corpus).resolve()), *(f"-{key}={value}" for key, value in options.items())]
        atheris.Setup(arguments, fuzzer.try_input, custom_mutator=fuzzer.mutate)
        atheris.Fuzz()


if __name__ == "__main__":
    main(*sys.argv[1:])
