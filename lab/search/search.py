"""Runs many trials at a time, groups their failures into findings, and shrinks those while it goes on searching."""

import time
from collections import Counter, deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from functools import partial
from typing import Final, TypeAlias

from moot.lab.runs.headlines import headline_of
from moot.lab.runs.results import Result, Trial
from moot.lab.search.categories import Category, category_of, was_overloaded
from moot.lab.search.failures import Failure, failures_of
from moot.lab.search.findings import Case, Example, Finding
from moot.lab.search.runners import Runner

Source: TypeAlias = Callable[[Sequence[Finding]], Trial | None]
"""Receives the findings so far, and returns the next trial, or None if there is none."""
TICK: Final = 0.5
HOPELESS_RUNS: Final = 10
"""A search ends if this many runs are invalid before any is valid."""
SHRINKING_SHARE: Final = 0.4
DOUBTFUL_SHARE: Final = 0.2
"""While there are trials left, shrinking gets this share of the runs; a finding that has never repeated gets less."""
LOAD_WINDOW: Final = 8
"""If the lab was overloaded in more than half of this many runs, fewer runs are made at a time."""


class Search:
    """`shrinks` says whether a finding with a given name is worth shrinking."""

    def __init__(self, runner: Runner, source: Source, shrinks: Callable[[str], bool]) -> None:
        self.findings: list[Finding] = []
        self.categories: Counter[Category] = Counter()
        """The finished trials of the source. Runs for shrinking do not count."""
        self.doubts: dict[Category, str] = {}
        """The reason of the first run that was inconclusive, and of the first that was invalid."""
        self.shrinking_runs = 0
        self.slots = runner.slots
        """How many runs are made at a time."""
        self._searching_runs = 0
        self._runner = runner
        self._source = source
        self._shrinks = shrinks
        self._pending: dict[Future[Result], Callable[[Result], None]] = {}
        self._overloaded: deque[bool] = deque(maxlen=LOAD_WINDOW)
        self._next_start = 0.0

    @property
    def is_hopeless(self) -> bool:
        return self.categories[Category.INVALID] == self.categories.total() >= HOPELESS_RUNS

    def run(self, seconds: float) -> Iterator[None]:
        """Go on until there is nothing left to run, or for `seconds`. Yields often, so that the caller can look.

        Ends early if `is_hopeless`.
        """
        deadline = time.monotonic() + seconds
        while (now := time.monotonic()) < deadline and not self.is_hopeless:
            if now >= self._next_start and len(self._pending) < self.slots:
                if self._start_run():
                    self._next_start = now + self._runner.spacing
                    continue
                if not self._pending:
                    return
            if not self._pending:
                time.sleep(max(0.0, min(TICK, self._next_start - now)))
            done, _ = wait(self._pending, TICK, FIRST_COMPLETED)
            for future in [future for future in self._pending if future in done]:
                self._finish_run(future)
            yield

    def _start_run(self) -> bool:
        """Returns False if there is nothing to start."""
        share = self.shrinking_runs / max(1, self.shrinking_runs + self._searching_runs)
        due = [each for each in self.findings if share < (SHRINKING_SHARE if each.has_repeated else DOUBTFUL_SHARE)]
        return self._start_shrinking(due) or self._start_searching() or self._start_shrinking(self.findings)

    def _start_searching(self) -> bool:
        trial = self._source(self.findings)
        if trial is not None:
            self._pending[self._runner.submit(trial)] = self._record
            self._searching_runs += 1
        return trial is not None

    def _start_shrinking(self, findings: Sequence[Finding]) -> bool:
        for finding in sorted(findings, key=lambda finding: (finding.running, finding.runs)):
            if (planned := finding.next_run()) is not None:
                case, trial = planned
                self._pending[self._runner.submit(trial)] = partial(self._record_shrinking, finding, case)
                self.shrinking_runs += 1
                return True
        return False

    def _finish_run(self, future: Future[Result]) -> None:
        result = future.result()
        self._pending.pop(future)(result)
        if not any(example.result is result for finding in self.findings for example in finding.examples):
            self._runner.discard(result)
        self._overloaded.append(was_overloaded(result))
        if 2 * sum(self._overloaded) > LOAD_WINDOW:
            self.slots = max(1, self.slots * 3 // 4)
            self._overloaded.clear()

    def _record(self, result: Result) -> None:
        failures: dict[str, Failure] = {}
        for failure in failures_of(result):
            failures.setdefault(failure.name, failure)
        for name, failure in failures.items():
            if finding := next((finding for finding in self.findings if finding.name == name), None):
                finding.add(Example(result, failure))
            else:
                self._add_finding(Example(result, failure))
        category = Category.FAILED if failures else category_of(result)
        self.categories[category] += 1
        if category in (Category.INCONCLUSIVE, Category.INVALID):
            self.doubts.setdefault(category, f"{result}: {headline_of(result).reason}")

    def _record_shrinking(self, finding: Finding, case: Case, result: Result) -> None:
        """A smaller case often shows the same bug under another name. So only a crash counts as a new finding."""
        failures = failures_of(result)
        finding.record(case, result, failures)
        for failure in failures:
            if failure.is_crash and all(each.name != failure.name for each in self.findings):
                self._add_finding(Example(result, failure))

    def _add_finding(self, example: Example) -> None:
        failure = example.failure
        is_variant = failure.family in [each.example.failure.family for each in self.findings if each.shrinks]
        self.findings.append(Finding(example, shrinks=self._shrinks(failure.name), is_variant=is_variant))
