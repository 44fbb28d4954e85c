"""The checker for the values that a recipe names, such as the leader."""

from collections import Counter
from collections.abc import Set
from math import inf

from moot.gossip.text import count
from moot.lab.checks.convergence import Agreement, AgreementChecker
from moot.lab.checks.gaps import only_default
from moot.lab.checks.timeline import Timeline
from moot.lab.checks.verdicts import Verdict, unknown
from moot.lab.model.coverage import Observable
from moot.lab.model.history.records import Life, LifeEvent, Value


class SameValue(AgreementChecker):
    """After a disturbance, all connected members report the same value in at most `within` seconds.

    `name` is a key of the recipe's `[values]`. A member whose value is empty or unreadable does not agree.
    Disturbances and separations count as for `convergence`. As there, the members must then stay in agreement.
    """

    name: str = "leader"

    def needs(self) -> list[Observable]:
        return [Observable.VALUES]

    def judge(self, run: Timeline) -> Verdict:
        if (doubt := only_default(run, self.name)) is not None:
            return doubt
        if not any(record.name == self.name and record.value for record in run.history.of(Value)):
            known = ", ".join(run.value_names) or "none"
            return unknown(f"no member reported a value for `{self.name}`; the values are: {known}")
        return self._judge_agreement(run, f"values of {self.name}")

    def _agreement(self, run: Timeline, connected: Set[str], at: float, until: float) -> Agreement:
        values: dict[str, str | None] = {agent: None for agent in run.observers if agent in connected}
        agreed_at = inf
        for record in run.history.records:
            belongs_to_next_disturbance = record.at == until and until < run.end
            if record.at > until or belongs_to_next_disturbance:
                break
            if isinstance(record, Value) and record.name == self.name and record.agent in values:
                values[record.agent] = record.value
            elif isinstance(record, Life) and record.what is LifeEvent.STARTED and record.agent in values:
                values[record.agent] = None
            else:
                continue
            different = set(values.values())
            agreed_at = min(agreed_at, record.at) if len(different) == 1 and all(different) else inf
        opinions = [
            f"{'unreadable' if value is None else repr(value)} for {count(members, 'member')}"
            for value, members in Counter(values.values()).most_common()
        ]
        return Agreement(max(at, agreed_at), f"{self.name} is {', '.join(opinions)}")
