"""A simulated pool recovers from any sequence of operations, and none of the lab's checks fails.

A failure prints the scenario as a file, and the command that plays it. `make explore` tries many more examples.
"""

import os

import pytest
from hypothesis import note, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule
from msgspec.structs import replace

from moot.gossip.serf.members import MemberStatus
from moot.lab.checks.judge import judge
from moot.lab.checks.verdicts import Outcome, Verdict
from moot.lab.history.records import Life
from moot.lab.language.errors import Refused
from moot.lab.language.goals import Agreed
from moot.lab.language.scenario import AnyStep, Expect, Scenario, Step, Wait
from moot.lab.language.spec import build_spec
from moot.lab.language.syntax import parse_operation
from moot.lab.runs.recipes import checks_of_recipes
from moot.lab.runs.scenario_file import dump
from moot.lab.session.simulated import SimulatedSession

pytestmark = pytest.mark.slow
EXAMPLES = int(os.environ.get("MOOT_EXAMPLES", "75"))
SIZE_MAX = 5
STEPS = 20
MOMENT = 0.1
SETTLE = 30.0
RECHECK_AFTER = 15.0
CONVERGE_WITHIN = 150.0
BRIEF = 2.0
"""A false failure is tolerated if it is corrected within so many seconds; see `is_harmless`."""
# the default checks judge each example too
INVARIANTS: tuple[Expect, ...] = (
    Expect(check="convergence", parameters={"within": CONVERGE_WITHIN}),
    Expect(check="monotonic-incarnations", parameters={}),
    Expect(check="goals-reached", parameters={}),
)

members = st.integers(1, SIZE_MAX)
others = st.integers(2, SIZE_MAX)
transports = st.sampled_from(("", " udp", " tcp"))
shares = st.sampled_from((5, 20, 50))


def is_harmless(expect: Expect, verdict: Verdict) -> bool:
    """Whether a failed check has found only false failures that were corrected at once.

    About one example in 3,000 has one. An isolated member passes on an old accusation, or a jump of a clock ends the
    time in which a member may refute its prune. The protocol allows both. The lab has no excuse for them, because
    that could hide a bug in a user's program.
    """
    if expect.check != "accuracy":
        return False
    return verdict.evidence_count == verdict.metrics["false_failures"] and verdict.metrics["longest"] <= BRIEF


class PoolMachine(RuleBasedStateMachine):
    """A pool and its operations. Member 1 never ends, so that the others can always rejoin."""

    begun = False

    @initialize(
        seed=st.integers(0, 999), size=st.integers(2, SIZE_MAX), snapshots=st.booleans(), encrypted=st.booleans()
    )
    def begin(self, seed: int, size: int, snapshots: bool, encrypted: bool) -> None:
        cluster = build_spec(size=size, snapshots=snapshots, keys=("first",) if encrypted else ())
        self.scenario = Scenario(name="found-by-hypothesis", cluster=cluster, expects=INVARIANTS)
        self.seed = seed
        self.steps: list[AnyStep] = []
        self.pause = self.skipped = 0.0
        self.lab = SimulatedSession(cluster, seed)
        self.begun = self.lab.start(self.scenario.start_within).reached
        assert self.begun

    # operations

    @rule(verb=st.sampled_from(("kill", "leave", "start", "restart", "move")), number=others, fresh=st.booleans())
    def process(self, verb: str, number: int, fresh: bool) -> None:
        if self.member(number) != "1":
            self.do(f"{verb} {self.member(number)}{' fresh' if fresh and verb not in ('kill', 'leave') else ''}")

    @rule(verb=st.sampled_from(("pause", "resume")), number=members)
    def pause_process(self, verb: str, number: int) -> None:
        self.do(f"{verb} {self.member(number)}")

    @rule(side=st.sets(members, min_size=1, max_size=3))
    def partition(self, side: set[int]) -> None:
        self.do(f"partition {','.join(sorted({self.member(number) for number in side}))}")

    @rule(source=members, to=members, way=st.sampled_from((">", "<>")), by=transports)
    def cut(self, source: int, to: int, way: str, by: str) -> None:
        self.do(f"cut {self.member(source)}{way}{self.member(to)}{by}")

    @rule(kind=st.sampled_from(("loss", "duplicate")), share=shares, by=transports)
    def damage_packets(self, kind: str, share: int, by: str) -> None:
        self.do(f"{kind} {share}%{by}")

    @rule(operation=st.sampled_from(("delay 50ms±40ms", "reorder 30% 500ms", "delay 2s tcp")))
    def slow_down_links(self, operation: str) -> None:
        self.do(operation)

    @rule(
        number=members,
        operation=st.sampled_from(("slow {} 700ms", "clock {} +30s", "clock {} -5s drift 1%")),
    )
    def impair_member(self, number: int, operation: str) -> None:
        self.do(operation.format(self.member(number)))

    @rule(operation=st.sampled_from(("heal", "heal partition", "clear")))
    def heal(self, operation: str) -> None:
        self.do(operation)

    @rule(verb=st.sampled_from(("force-leave", "prune")), number=others)
    def remove(self, verb: str, number: int) -> None:
        # always by member 1: two members that force-leave each other never reconnect, see force-left-by-both
        if self.member(number) != "1":
            self.do(f"{verb} {self.member(number)} by 1")

    @rule(verb=st.sampled_from(("event deploy", "query uptime")), by=members)
    def ask(self, verb: str, by: int) -> None:
        self.do(f"{verb} by {self.member(by)}")

    @rule(seconds=st.sampled_from((0.2, 1.0, 3.0, 8.0, 20.0, 60.0)))
    def wait(self, seconds: float) -> None:
        self.pause += seconds

    @invariant()
    def a_running_member_never_lists_itself_as_gone(self) -> None:
        if not self.begun:
            return
        lives = [life for life in self.lab.history().of(Life) if life.what in ("started", "leaving")]
        last = {life.agent: life.what for life in lives}
        for name in self.lab.simulator.cluster.hosts:
            own = self.lab.simulator.cluster.serf(name).member(name)
            assert own is not None
            assert last[name] == "leaving" or own.status in (MemberStatus.ALIVE, MemberStatus.LEAVING), own

    # running and recording

    def member(self, number: int) -> str:
        return str((number - 1) % self.scenario.cluster.size + 1)

    def do(self, operation: str) -> None:
        """Carry out an operation shortly after the previous one, and record it unless it is refused."""
        self.pause += MOMENT
        self.lab.sleep_until(self.lab.now + self.pause)
        try:
            # a request to a paused member may time out
            self.lab.begin(parse_operation(operation), allow_failure=True)
        except Refused:
            self.skipped += self.pause
        else:
            self.steps.append(
                Step(do=(parse_operation(operation),), after=round(self.pause + self.skipped, 3), allow_failure=True)
            )
            self.skipped = 0.0
        self.pause = 0.0

    def teardown(self) -> None:
        """End all faults, start the members that are down, and judge the whole run.

        This takes two rounds, because a member may still end after a leave or a name conflict.
        """
        if not self.begun:
            return
        self.do("clear")
        for _ in range(2):
            for number, name in enumerate(list(self.lab.members())[1:], 2):
                if name not in self.lab.simulator.cluster.hosts:
                    self.do(f"start {number} via 1")
            self.pause += RECHECK_AFTER
            self.do("clear")
        self.lab.until(Agreed(), self.scenario.start_within)
        self.lab.sleep_until(self.lab.now + SETTLE)
        self.lab.end()
        verdicts = judge(self.scenario, self.lab.history(), checks_of_recipes).verdicts
        self.steps.append(Wait(until=Agreed(), within=self.scenario.start_within))
        note(dump(replace(self.scenario, steps=tuple(self.steps), settle=SETTLE)))
        note(f"save this as found.toml, then: moot lab run found.toml --sim --seed {self.seed}")
        failures = [(expect, verdict) for expect, verdict in verdicts if verdict.outcome is Outcome.FAILED]
        assert not {expect.check: verdict for expect, verdict in failures if not is_harmless(expect, verdict)}


TestPool = PoolMachine.TestCase
TestPool.settings = settings(max_examples=EXAMPLES, stateful_step_count=STEPS, deadline=None)
