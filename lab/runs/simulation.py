"""Runs scenarios on simulated members in virtual time. The same seed gives the same history."""

import traceback
from collections import defaultdict
from collections.abc import Sequence
from math import inf
from random import Random
from typing import Final, NamedTuple

from moot.gossip.errors import CommandError
from moot.gossip.join_policy import UNTIL_JOINED
from moot.gossip.messages.serf import KeyOperation, QueryParams
from moot.gossip.record import Address, Ticket
from moot.gossip.serf.events import CommandDone, KeysDone, QueryAnswered
from moot.gossip.sim.cluster import Exited, SimCluster
from moot.gossip.sim.flood import FLOOD_INTERVAL, forged_message
from moot.gossip.sim.host import Done, Host
from moot.gossip.sim.network import Traffic
from moot.gossip.swim.events import JoinDone
from moot.lab.model.history import SAMPLE_INTERVAL, Command, Ended, EventSent, History, Recorder, Sample
from moot.lab.model.operations import PROCESS_VERBS, Operation, apply, key_of
from moot.lab.model.scenario import Goal, Scenario
from moot.lab.model.selectors import CLONE, select, select_one
from moot.lab.runs.results import Result, Trial, judge
from moot.lab.runs.runner import POLL_INTERVAL, ScenarioRunner

BOOT_SPREAD: Final = 1.0
"""Member start times are spread over this many seconds."""
COMMAND_TIMEOUT: Final = 120.0
"""How long the end of a run waits for a command, in seconds, as with real agents. A paused member never finishes."""
PEERS_MAX: Final = 3
"""How many peers a starting member joins, unless the operation names them."""
ATTACKER: Final = Address(bytes((10, 255, 255, 254)), 7946)
ENGINE_BUGS: Final = (AssertionError, ArithmeticError, AttributeError, LookupError, TypeError, ValueError)


def run(scenario: Scenario, seed: int = 0, *, wire: bool = False) -> Result:
    """Simulate a scenario and judge the run. `wire=True` also serializes messages, without changing the result."""
    history = Simulation(scenario, seed, wire=wire).play()
    return Result(scenario, history, judge(scenario, history))


def run_trial(trial: Trial) -> Result:
    """Like `run`, but catch exceptions from the engine and report them in the Result."""
    try:
        return run(trial.scenario, trial.seed)
    except ENGINE_BUGS as error:
        function = traceback.extract_tb(error.__traceback__)[-1].name
        text = f"{type(error).__name__} in {function}: {error}\n{traceback.format_exc()}"
        return Result(trial.scenario, History(seed=trial.seed), error=text, crashed=True)


class _Command(NamedTuple):
    """A command in progress on a member."""

    host: Host
    ticket: Ticket
    began: float
    operation: str


class Simulation:
    """Drives a simulated cluster for a ScenarioRunner."""

    def __init__(self, scenario: Scenario, seed: int = 0, *, wire: bool = False) -> None:
        spec = scenario.cluster
        swim, serf = spec.configs()
        self.scenario = scenario
        self.seed = seed
        self.history = History(spec.names, scenario.name, seed, "simulator")
        self._labels = spec.member_labels
        self.cluster = SimCluster(
            seed=seed,
            swim=swim,
            serf=serf,
            wire=wire,
            keys=[key_of(word) for word in spec.keys],
            snapshots=spec.snapshots,
        )
        self.names = spec.names
        for name in self.names:
            self.cluster.add(name, label=self._labels.get(name, ""))
        self.cluster.listeners.append(self._listen)
        self._traffic = self.cluster.network.traffic = defaultdict(Traffic)
        self._recorder = Recorder(self.history.add)
        self._commands: list[_Command] = []
        self.starts: list[tuple[float, str, Sequence[str]]] = []
        """Pending starts: time, member, peers."""
        self._flooded: list[str] = []
        self._flood_rng = Random(f"{seed}/flood")
        self._next_forged = 0.0
        self._next_sample = 0.0

    def play(self) -> History:
        """Start the members, play the scenario, and return the history."""
        runner = ScenarioRunner(self.scenario, self.seed, self)
        self.boot()
        runner.await_ready()
        runner.play()
        return self.end()

    def boot(self) -> None:
        """Schedule the start of all members. Each joins the first few members of its initial pool."""
        stagger = self.cluster.random("lab boot")
        for island in self.scenario.cluster.groups:
            for name in island:
                peers = [peer for peer in island[:PEERS_MAX] if peer != name]
                delay = 0.0 if name == island[0] else BOOT_SPREAD * stagger.random()
                self.starts.append((self.now + delay, name, peers))

    def end(self) -> History:
        """Take a final sample, record the end of the run, and return the history."""
        for command in self._commands:
            if command.operation:
                self._record(command.operation, command.host.name, command.began, "the command did not finish")
        self._sample()
        self.history.add(Ended(self.now))
        return self.history

    # the Driver protocol

    @property
    def now(self) -> float:
        return self.cluster.now

    @property
    def busy(self) -> bool:
        return any(self.now < command.began + COMMAND_TIMEOUT for command in self._commands)

    def is_reached(self, goal: Goal) -> bool:
        paused = self.cluster.faults.paused
        running = [name for name in self.cluster.hosts if name not in paused]
        is_starting = self.starts or any(map(self.cluster.is_joining, running))
        return not is_starting and goal.is_reached(self.names, running, self.cluster.view)

    def pass_time(self, until: float) -> None:
        while True:
            polling = self._commands or self.starts or self._flooded
            step = min(until, self._next_sample, self.now + POLL_INTERVAL if polling else inf)
            self.cluster.run_for(max(0.0, step - self.now))
            self._start_due()
            self._finish_commands()
            self._send_forged()
            if self.now >= self._next_sample:
                self._sample()
                self._next_sample = self.now + SAMPLE_INTERVAL
            if self.now >= until:
                return

    def do(self, operation: Operation) -> None:
        cluster, parts, verb = self.cluster, operation.parts, operation.verb
        members = list(cluster.addresses)
        stopped = [name for name in members if name in cluster.faults.paused]
        if apply(cluster.faults, operation, members):
            if verb == "clear":
                self._flooded = []
                for name in stopped:
                    self._resume(name)
            self._record_faults()
            return
        names = select(parts["MEMBERS"], members) if "MEMBERS" in parts else []
        for name in names:  # check all members before changing any
            if verb in ("kill", "leave", "stop", "join") and name not in cluster.hosts:
                raise CommandError(f"{name} is not running")
            if verb == "start" and name in cluster.hosts:
                raise CommandError(f"{name} is already running")
        if verb in PROCESS_VERBS:
            for name in names:
                self._change_process(operation, name)
            self._record(operation)
        elif verb == "flood":
            flooded = set(self._flooded).difference(names) if parts["off"] else {*self._flooded, *names}
            self._flooded = [name for name in members if name in flooded]
            self._record_faults()
        elif verb == "join":
            for name in names:
                targets = [other for other in select(parts["TARGETS"], members) if other != name]
                self._begin(name, cluster.join(name, targets), operation)
        else:
            self._command(operation, members)

    # processes

    def _change_process(self, operation: Operation, name: str) -> None:
        cluster, verb = self.cluster, operation.verb
        is_stopped = name in cluster.faults.paused
        if verb == "kill":
            self._end(name, "killed")
        elif verb == "leave":
            self._recorder.life(self.now, name, "leaving")
            self._begin(name, cluster.begin_leave(name), f"leave {name}")
        elif verb == "stop":
            if not is_stopped:
                cluster.pause(name)
                self._recorder.life(self.now, name, "stopped")
        elif verb == "cont":
            if is_stopped:
                self._resume(name)
        else:
            if verb == "clone":
                member = name.partition(CLONE)[0]
                name += f"{CLONE}{2 + sum(other.startswith(name + CLONE) for other in cluster.addresses)}"
                cluster.add(name, member=member, label=self._labels.get(member, ""))
            elif name in cluster.hosts:
                self._end(name, "killed")
            if verb == "move":
                cluster.assign_address(name)
            if operation.parts["fresh"]:
                cluster.disks.pop(name, None)
            self._start(name, self._peers(name, operation.parts["VIA"]))

    def _peers(self, name: str, via: str) -> list[str]:
        """The peers to join at startup: `via` if given, none if there is a snapshot, else a few running members."""
        cluster = self.cluster
        if via:
            return [other for other in select(via, list(cluster.addresses)) if other != name]
        if name in cluster.disks and cluster.disks[name].content:
            return []
        label = self._labels.get(name.partition(CLONE)[0])
        others = [other for other in self.names if other in cluster.hosts and other != name]
        return [other for other in others if self._labels.get(other) == label][:PEERS_MAX]

    def _start(self, name: str, peers: Sequence[str]) -> None:
        self._recorder.life(self.now, name, "started", str(self.cluster.addresses[name]))
        self.cluster.start(name, peers, UNTIL_JOINED)

    def _resume(self, name: str) -> None:
        self.cluster.resume(name)
        self._recorder.life(self.now, name, "continued")

    def _end(self, name: str, how: str) -> None:
        self.starts = [start for start in self.starts if start[1] != name]
        self.cluster.faults.paused.discard(name)
        self.cluster.crash(name)
        self._recorder.life(self.now, name, how)

    def _start_due(self) -> None:
        due = [start for start in self.starts if start[0] <= self.now]
        self.starts = [start for start in self.starts if start[0] > self.now]
        for _, name, peers in due:
            if name not in self.cluster.hosts:
                self._start(name, peers)

    # commands

    def _command(self, operation: Operation, members: Sequence[str]) -> None:
        """Run a command on the first selected member that is running and not paused."""
        parts, running = operation.parts, self.cluster.hosts.keys() - self.cluster.faults.paused
        by = next((name for name in select(parts["BY"] or "all", members) if name in running), None)
        if by is None:
            raise CommandError("none of the selected agents is running")
        serf, now = self.cluster.serf(by), self.cluster.hosts[by].now
        match operation.verb:
            case "force-leave" | "prune":
                gone = select_one(parts["MEMBER"], members)
                ticket = serf.force_leave(now, gone, operation.verb == "prune")
                self._begin(by, ticket, operation.with_parts(MEMBER=gone, BY=by))
            case "event":
                self.history.add(EventSent(self.now, by, parts["NAME"], parts["PAYLOAD"]))
                serf.user_events.send(now, parts["NAME"], parts["PAYLOAD"].encode())
                self._record(operation, by)
            case "query":
                self._begin(by, serf.sent_queries.send(now, QueryParams(parts["NAME"]))[0], operation)
            case "key":
                change, _, word = parts["KEY"].partition(" ")
                self._begin(
                    by,
                    serf.sent_queries.key_operation(now, KeyOperation(change), key_of(word) if word else b""),
                    operation,
                )

    def _begin(self, name: str, ticket: Ticket, operation: str) -> None:
        self._commands.append(_Command(self.cluster.hosts[name], ticket, self.now, operation))

    def _finish_commands(self) -> None:
        commands, self._commands = self._commands, []
        for command in commands:
            if command.ticket in command.host.ends:
                self._finish(command, command.host.ends[command.ticket])
            elif command.host.alive:
                self._commands.append(command)
            elif command.operation:
                self._record(
                    command.operation, command.host.name, command.began, "the agent exited during the command"
                )

    def _finish(self, command: _Command, end: Done) -> None:
        name, error, result = command.host.name, "", ""
        if isinstance(end, CommandDone):
            error = end.error or ""
        elif isinstance(end, KeysDone):
            error = end.report.error
        elif isinstance(end, JoinDone):
            failures = [failure.detail for _, failure in end.results if failure is not None]
            error = failures[0] if failures and len(failures) == len(end.results) else ""
            result = f"joined {len(end.results) - len(failures)} of {len(end.results)}"
        else:
            answers = [answer for answer in self.cluster.events_of(QueryAnswered) if answer[0] >= command.began]
            result = f"{sum(asker == name and end.ticket == event.ticket for _, asker, event in answers)} answers"
        if command.operation.startswith("leave ") and command.host.alive:
            self._end(name, "left")
        self._record(command.operation, name, command.began, error, result)

    # the flood

    def _send_forged(self) -> None:
        """Send the forged messages that are due."""
        self._next_forged = max(self._next_forged, self.now - FLOOD_INTERVAL)
        while self._next_forged <= self.now:
            self._next_forged += FLOOD_INTERVAL
            for name in self._flooded:
                message = forged_message(self._flood_rng, self.names, ATTACKER)
                host = self.cluster.hosts.get(name)
                if host is None or host.keyring is not None:
                    continue
                for _ in self.cluster.faults.packet(str(ATTACKER), name, self._flood_rng):
                    host.receive(host.core.on_packet, ATTACKER, [message])

    # records

    def _listen(self, at: float, name: str, event: object) -> None:
        self._recorder.event(at, name, event)
        if isinstance(event, Exited):
            self._recorder.life(at, name, "ended")

    def _record(
        self, operation: str, agent: str = "", began: float | None = None, error: str = "", result: str = ""
    ) -> None:
        seconds = 0.0 if began is None else self.now - began
        self.history.add(Command(self.now, str(operation), agent, seconds, error, result))

    def _record_faults(self) -> None:
        floods = [f"flood {name}" for name in self._flooded]
        self._recorder.faults(self.now, self.cluster.faults, floods)

    def _sample(self) -> None:
        for name, host in self.cluster.hosts.items():
            if name in self.cluster.faults.paused:
                continue
            sent, serf = self._traffic[name], self.cluster.serf(name)
            health, ltime = serf.swim.health_score, serf.clocks[0]
            self.history.add(Sample(self.now, name, sent.bytes, sent.messages, health, ltime))
            if host.keyring is not None:
                self._recorder.keys(self.now, name, host.keyring.keys)
