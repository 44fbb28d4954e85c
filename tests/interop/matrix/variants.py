"""The pools of the matrix, and the variants of its tests.

Most tests share a pool. Those that end agents have pools of their own.
"""

import base64
import json
import tempfile
from collections.abc import Collection, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from subprocess import CompletedProcess
from typing import TypeVar

from tests.interop.pools import Agent, Pool
from tests.support.processes import until

KEY = base64.b64encode(bytes(range(200, 232))).decode()
"""The key that encrypted pools start with."""
LOG_EVENT = 'printf "%s %s " $SERF_USER_EVENT $SERF_USER_LTIME; cat'
ANSWER = 'printf "%s heard " $SERF_SELF_NAME; cat'
ROLES = {"0": "web", "1": "db"}
LETTER = {"moot": "m", "serf": "s"}
"""How the names of agents begin, by kind."""
QUERY_TIMEOUT = "-timeout=1s"


def other(kind: str) -> str:
    """The other kind."""
    return "serf" if kind == "moot" else "moot"


P = TypeVar("P", bound=Pool)


class SharedPool(Pool):
    """Two agents of each kind, `m0 m1 s0 s1`, with handlers, tags and roles. Tests leave it as they found it."""

    def build(self) -> None:
        for kind, letter in LETTER.items():
            for number, role in ROLES.items():
                name = f"{letter}{number}"
                handlers = (f"user=({LOG_EVENT}) >> {self.folder}/{name}.heard", f"query:ask={ANSWER}")
                tags = (f"kind={kind}", f"n={number}", f"role={role}")
                self.begin(
                    kind,
                    name,
                    *(f"-event-handler={value}" for value in handlers),
                    *(f"-tag={value}" for value in tags),
                )
        self.gather()

    def received(self, agent: Agent, event: str) -> list[tuple[str, str]]:
        """Lamport time and payload of the user events of a name that the agent's handler got, in order."""
        path = self.folder / f"{agent.name}.heard"
        whole_lines = path.read_text().split("\n")[:-1] if path.exists() else []
        found = [line.split(" ", 2) for line in whole_lines]
        return [(ltime, payload) for name, ltime, payload in found if name == event]


class Pools:
    """Creates pools on first use, and ends them."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._shared: dict[str, SharedPool] = {}

    def shared(self, encryption: str) -> SharedPool:
        """The pool for tests that undo their changes."""
        if encryption not in self._shared:
            self._shared[encryption] = self._make(SharedPool, encryption)
            self._shared[encryption].build()
        return self._shared[encryption]

    @contextmanager
    def fresh(self, encryption: str) -> Iterator[Pool]:
        """An empty pool that is ended afterwards."""
        with closing(self._make(Pool, encryption)) as pool:
            yield pool

    def _make(self, kind: type[P], encryption: str) -> P:
        folder = Path(tempfile.mkdtemp(dir=self._folder))
        return kind(folder, *([f"-encrypt={KEY}"] if encryption == "encrypted" else []))

    def drop_shared(self) -> None:
        """End the shared pools: the next test gets a new one."""
        for pool in self._shared.values():
            pool.close()
        self._shared.clear()


@dataclass(frozen=True)
class Variant:
    """A variant of a test: `kind` is the kind of agent that acts, `encryption` is `plain` or `encrypted`."""

    pools: Pools
    kind: str
    encryption: str

    @property
    def pool(self) -> SharedPool:
        """Two agents of each kind, shared with other tests."""
        return self.pools.shared(self.encryption)

    @property
    def actor(self) -> Agent:
        """The agent that acts."""
        return self.pool.agents[LETTER[self.kind] + "0"]

    @property
    def observer(self) -> Agent:
        """An agent of the other kind."""
        return self.pool.agents[LETTER[other(self.kind)] + "0"]

    def all_receive(self, event: str, payload: str) -> None:
        """Wait until every agent's handler got the event. All got it once, with the same Lamport time."""
        pool = self.pool
        agents = pool.agents.values()
        until(f"all receive {event}", lambda: all(pool.received(agent, event) for agent in agents), logs=[*agents])
        heard = [pool.received(agent, event) for agent in agents]
        ltime = heard[0][0][0]
        assert heard == [[(ltime, payload)]] * len(heard)

    def all_list_tags(self, tags: dict[str, str]) -> None:
        """Wait until every agent lists just these tags of the one that acts."""
        name, agents = self.actor.name, self.pool.agents.values()
        until(f"all list {tags}", lambda: all(agent.listing()[name]["tags"] == tags for agent in agents))

    def all_answer(self, names: Collection[str], *args: str) -> None:
        """Send a query: just these members ack and answer. Asks again when one was late."""

        def complete() -> bool:
            acks, answers = asked(self.actor, *args, "ask", "something")
            assert acks <= set(names)
            assert answers.items() <= {name: f"{name} heard something\n" for name in names}.items()
            return len(acks) == len(answers) == len(names)

        until(f"acks and answers of {names}", complete)

    def keys(self, agent: Agent, *args: str) -> CompletedProcess[str]:
        """Run `serf keys` until all members did it or refused, and none was late."""
        done: list[CompletedProcess[str]] = []

        def complete() -> bool:
            done.append(agent.ask("keys", *args))
            return done[-1].returncode == 0 or done[-1].stdout.count("failed:") == len(self.pool.agents)

        until(f"all answer keys {args}", complete, logs=[agent])
        return done[-1]


def asked(agent: Agent, *args: str) -> tuple[set[str], dict[str, str]]:
    """The members that ack a query, each once, and the answers by sender."""
    found = json.loads(agent.output("query", "-format=json", QUERY_TIMEOUT, *args))
    # a real agent may report an ack and an answer without a sender
    acks = [name for name in found["Acks"] or [] if name or agent.kind == "moot"]
    assert len(set(acks)) == len(acks)
    return set(acks), {name: text for name, text in found["Responses"].items() if name or agent.kind == "moot"}
