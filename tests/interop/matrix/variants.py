"""The pool that the tests of the matrix share, and checks that all its agents agree."""

import base64
import json
from collections.abc import Collection
from dataclasses import dataclass
from subprocess import CompletedProcess

from tests.interop.pools import SerfAgent, SerfPool
from tests.support.processes import until

KEY = base64.b64encode(bytes(range(200, 232))).decode()
LOG_EVENT = 'printf "%s %s " $SERF_USER_EVENT $SERF_USER_LTIME; cat'
ANSWER = 'printf "%s heard " $SERF_SELF_NAME; cat'
ROLES = {"0": "web", "1": "db"}
LETTER = {"moot": "m", "serf": "s"}
"""The first letter of an agent's name."""
QUERY_TIMEOUT = "-timeout=1s"


def other(kind: str) -> str:
    return "serf" if kind == "moot" else "moot"


class SharedPool(SerfPool):
    """Two agents of each kind, `m0 m1 s0 s1`, with handlers, tags and roles. Tests leave it as they found it."""

    def build(self) -> None:
        for kind, letter in LETTER.items():
            for number, role in ROLES.items():
                name = f"{letter}{number}"
                handlers = (f"user=({LOG_EVENT}) >> {self.folder}/{name}.heard", f"query:ask={ANSWER}")
                tags = (f"-tag=kind={kind}", f"-tag=n={number}", f"-tag=role={role}")
                self.start(kind, name, *tags, *(f"-event-handler={handler}" for handler in handlers))
        self.join_all()

    def received(self, agent: SerfAgent, event: str) -> list[tuple[str, str]]:
        """The Lamport time and payload of each event with this name that the agent's handler received."""
        path = self.folder / f"{agent.name}.heard"
        whole_lines = path.read_text().split("\n")[:-1] if path.exists() else []
        found = [line.split(" ", 2) for line in whole_lines]
        return [(ltime, payload) for name, ltime, payload in found if name == event]


@dataclass(frozen=True)
class Variant:
    """The shared pool, and the kind of agent that acts in a test."""

    pool: SharedPool
    kind: str

    @property
    def actor(self) -> SerfAgent:
        return self.pool.agents[LETTER[self.kind] + "0"]

    @property
    def observer(self) -> SerfAgent:
        """An agent of the other kind."""
        return self.pool.agents[LETTER[other(self.kind)] + "0"]

    def all_receive(self, event: str, payload: str) -> None:
        """Wait until every agent's handler has received the event exactly once, with the same Lamport time."""
        pool = self.pool
        agents = pool.agents.values()
        until(lambda: all(pool.received(agent, event) for agent in agents), f"all receive {event}")
        received = [pool.received(agent, event) for agent in agents]
        ltime = received[0][0][0]
        assert received == [[(ltime, payload)]] * len(received)

    def all_list_tags(self, tags: dict[str, str]) -> None:
        """Wait until every agent lists exactly these tags for the actor."""
        name, agents = self.actor.name, self.pool.agents.values()
        until(lambda: all(agent.listing()[name]["tags"] == tags for agent in agents), f"all list {tags}")

    def all_answer(self, names: Collection[str], *args: str) -> None:
        """Check that exactly these members ack and answer a query. Retries if a response is late."""

        def complete() -> bool:
            acks, answers = run_query(self.actor, *args, "ask", "something")
            assert acks <= set(names)
            assert answers.items() <= {name: f"{name} heard something\n" for name in names}.items()
            return len(acks) == len(answers) == len(names)

        until(complete, f"acks and answers of {names}")

    def keys(self, agent: SerfAgent, *args: str) -> CompletedProcess[str]:
        """Run `serf keys` until all members respond in time."""
        done: list[CompletedProcess[str]] = []

        def complete() -> bool:
            done.append(agent.serf("keys", *args))
            return done[-1].returncode == 0 or done[-1].stdout.count("failed:") == len(self.pool.agents)

        until(complete, f"all answer keys {args}")
        return done[-1]


def run_query(agent: SerfAgent, *args: str) -> tuple[set[str], dict[str, str]]:
    """The members that ack a query, each once, and the answers by sender."""
    found = json.loads(agent.output("query", "-format=json", QUERY_TIMEOUT, *args))
    # a real agent may report an ack and an answer without a sender
    acks = [name for name in found["Acks"] or [] if name or agent.kind == "moot"]
    assert len(set(acks)) == len(acks)
    return set(acks), {name: text for name, text in found["Responses"].items() if name or agent.kind == "moot"}
