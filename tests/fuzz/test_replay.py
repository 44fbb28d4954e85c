"""The fuzzers' seeds and findings pass, and the sandbox holds. Only one test needs atheris."""

import signal
import socket
import subprocess
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest

from tests.fuzz import FOUND, NAMES, findings, load_target
from tests.fuzz.sandbox import sandbox


@pytest.mark.slow
@pytest.mark.parametrize("name", NAMES)
def test_the_seeds_pass(name: str) -> None:
    target = load_target(name)
    for seed in target.seeds():
        target.check(seed)


@pytest.mark.parametrize("name", NAMES)
def test_each_mutation_changes_some_seed(name: str) -> None:
    target, rng = load_target(name), Random(1)
    seeds = target.seeds()
    for mutate in target.MUTATIONS:
        assert any(mutate(seed, rng.choice(seeds), rng) != seed for seed in seeds), mutate


@pytest.mark.parametrize(
    "path", [path for name in NAMES for path in findings(name)], ids=lambda path: str(path.relative_to(FOUND))
)
def test_the_finding_is_fixed(path: Path) -> None:
    load_target(path.parent.name).check(path.read_bytes())


def test_the_sandbox_allows_only_its_own_folder(tmp_path: Path) -> None:
    outside = tmp_path / "outside"
    outside.write_text("kept")
    with sandbox() as folder, socket.socket() as sock:
        Path("inside").write_text("allowed")
        for attempt in (
            outside.read_text,
            outside.unlink,
            (tmp_path / "new").mkdir,
            lambda: Path(f"../../../../../../../..{outside}").write_text("changed"),
            lambda: (folder / "inside").rename(outside),
            lambda: subprocess.run(["true"], check=True),
            lambda: sock.connect(("127.0.0.1", 9)),
        ):
            with pytest.raises(PermissionError):
                attempt()
        with pytest.raises(socket.gaierror):
            socket.gethostbyname("localhost")
    assert outside.read_text() == "kept"


def test_only_the_warm_up_gets_more_cpu_time(monkeypatch: pytest.MonkeyPatch) -> None:
    worker = pytest.importorskip("tests.fuzz.worker", reason="atheris is not installed")
    limits: list[float] = []
    target = SimpleNamespace(
        seeds=lambda: [b""], check=lambda _: limits.append(signal.getitimer(signal.ITIMER_PROF)[0])
    )
    monkeypatch.setattr(worker, "load_target", lambda _: target)
    fuzzer = worker.Fuzzer("histories")
    fuzzer.warm_up()
    fuzzer.try_input(b"")
    assert limits == pytest.approx([worker.STUCK_SECONDS, worker.CPU_SECONDS_MAX], abs=1)
