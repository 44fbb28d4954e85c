"""The history of a running cluster, and the current views of its members."""

import re
import time
from collections.abc import Hashable, Sequence
from typing import Final

import trio
from msgspec.structs import replace

from moot.gossip.errors import ConfigError
from moot.lab.cluster.model import ClusterStatus, Views
from moot.lab.model.history import Command, FaultBegan, FaultEnded, History, Life, Record, Refuted, Seen
from moot.lab.model.operations import Operation
from moot.lab.model.scenario import ClusterSpec, Expect, Goal, Scenario, Step, Wait, check_operation, dump
from moot.lab.model.selectors import CLONE

RECORDS_MAX: Final = 200_000
"""When there are more records than this, the older half is compacted."""
SETTLE: Final = 20.0
"""How long a saved scenario keeps running after its last step, in seconds, to check that the views still agree."""


class Records:
    """A cluster's history records, in arrival order. Times are seconds since the cluster started."""

    def __init__(self) -> None:
        self.began = time.monotonic()
        self._began_at = time.time()
        self.views: Views = {}
        self.records: list[Record] = []
        self.position = 0
        """The number of records so far, including those that were dropped."""
        self.agents: dict[str, str] = {}
        """Maps member names to agent names."""
        self._added = trio.Event()

    def now(self) -> float:
        return time.monotonic() - self.began

    def history(self, names: Sequence[str]) -> History:
        """The records sorted by time. They arrive out of order, because busy agents may report up to 2 s late."""
        ordered = sorted(self.records, key=lambda record: record.at)
        return History(list(names), source="processes", began=self._began_at, records=ordered)

    async def wait(self, position: int) -> None:
        """Wait until more than `position` records have been added."""
        while self.position <= position:
            await self._added.wait()

    def add(self, record: Record) -> None:
        self.records.append(record)
        self.position += 1
        if len(self.records) > RECORDS_MAX:
            middle = RECORDS_MAX // 2
            self.records[:middle] = _compact(self.records[:middle])
        self._added.set()
        self._added = trio.Event()

    def add_observed(self, record: Record) -> None:
        """Add an agent's record, converting monotonic time to cluster time and member names to agent names."""
        record = replace(record, at=round(record.at - self.began, 6))
        if isinstance(record, Refuted):
            record = replace(record, accuser=self._agent(record.accuser))
        if isinstance(record, Seen):
            record = replace(record, subject=self._agent(record.subject), accuser=self._agent(record.accuser))
            view = self.views.setdefault(record.observer, {})
            if record.status == "none":
                view.pop(record.subject, None)
            else:
                view[record.subject] = record.status
        self.add(record)

    def _agent(self, member: str) -> str:
        return self.agents.get(member, member)

    def since(self, position: int) -> list[Record]:
        """The records added since `position`, except any that compaction has dropped."""
        first = len(self.records) - (self.position - position)
        return self.records[first:] if 0 <= first <= len(self.records) else list(self.records)


def _compact(records: Sequence[Record]) -> list[Record]:
    """Keep only the records needed for the final state: the latest views, process states and active faults."""
    latest: dict[Hashable, Record] = {}
    for record in records:
        match record:
            case Seen():
                latest[record.observer, record.subject] = record
            case Life():
                latest[record.agent, record.what == "started"] = record
            case FaultBegan():
                latest[record.operation] = record
            case FaultEnded():
                latest.pop(record.operation, None)
    return sorted(latest.values(), key=lambda record: record.at)


def scenario_of(status: ClusterStatus, records: Sequence[Record]) -> str:
    """Return scenario TOML that replays the successful operations with their original timing. Raises ConfigError.

    Scenarios cannot add members, or refer to clients or outside addresses. Such operations are omitted, and listed
    in the scenario's `story` field.
    """
    done = sorted(
        (record.at - record.seconds, record.operation)
        for record in records
        if isinstance(record, Command) and not record.error
    )
    if not done:
        raise ConfigError("no operations have been run on this cluster yet; try `moot chaos kill 1`")
    prefix = status.members[0].name.removesuffix("1")
    names = [agent.name.replace(prefix, "moot-") for agent in status.members]
    steps, story = [], "Recorded from a cluster."
    for at, text in done:
        try:
            operation = Operation(re.sub(rf"(?<![\w-]){prefix}(?=[\d*?\[])", "moot-", text))
            check_operation(operation, names)
        except ConfigError:
            story += f" Omitted: {text}."
        else:
            if operation.verb in ("start", "restart", "move") and not operation.parts["VIA"]:
                operation = operation.with_parts(VIA="all")  # otherwise a scenario would rely on the snapshot alone
            steps.append(Step(do=(operation,), at=round(at - done[0][0], 1)))
    kinds = [agent.kind for agent in status.members if CLONE not in agent.name]
    scenario = Scenario(
        name=status.name,
        story=story,
        cluster=ClusterSpec(
            size=len(kinds),
            serf=kinds.count("serf"),
            pool=status.pool,
            profile=status.profile,
            keys=("first",) if status.encrypted else (),
            snapshots=True,
        ),
        steps=(*steps, Wait(until=Goal("agreed"))),
        expects=(Expect(check="convergence", bounds={}),),
        settle=SETTLE,
    )
    return dump(scenario)
