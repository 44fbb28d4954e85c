"""VirtualPool: members that run the real engine in virtual time. The seed determines all events."""

import enum
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from random import Random
from typing import Final

from msgspec import Struct

from moot.common.garbage import without_gc
from moot.gossip.address import Address
from moot.gossip.build import CoreSettings, build_core
from moot.gossip.config import LAN, SerfConfig, SwimConfig, WireConfig
from moot.gossip.errors import CommandError
from moot.gossip.faults.model import Clock
from moot.gossip.join_policy import JoinPolicy
from moot.gossip.messages.member import Member, SwimStatus
from moot.gossip.serf.core import Serf
from moot.gossip.serf.events import CommandDone, Event, NameInUse
from moot.gossip.serf.pools import MINIMAL_SERVER_TAGS, PoolKind
from moot.gossip.serf.snapshot import Restored
from moot.gossip.sim.host import Disk, Done, Host
from moot.gossip.sim.joining import Joiner
from moot.gossip.sim.network import Network
from moot.gossip.swim.core import Swim
from moot.gossip.swim.delegate import Delegate
from moot.gossip.swim.events import Ticket
from moot.gossip.swim.members import NameIndex
from moot.gossip.wire.keyring import NONCE_SIZE, Keyring

SERF: Final = SerfConfig()
PORT: Final = 7946
COORDINATES_MAX: Final = 1000
"""In larger pools, all coordinates stay at the origin. They do not affect membership, and are costly."""
COMMAND_TIMEOUT: Final = 60.0
"""Every command finishes or times out within this many virtual seconds."""


class ExitCause(enum.Enum):
    NAME_TAKEN = "name taken"
    """The pool that the member joined already has a member with its name."""
    GAVE_UP = "gave up"
    """The member's join policy has given up."""


class Exited(Struct, frozen=True):
    """The event of a member whose process has ended by itself, as an agent would."""

    cause: ExitCause


type SimEvent = Event | Exited


class VirtualPool:
    """A pool of simulated members. The first `n` are called `n0`, `n1` and so on, and `add` describes more.

    If `serf` is None, the members run only memberlist's protocol. If `wire` is true, messages are really encoded and
    decoded; the outcome is the same either way. Members with different labels ignore each other. Keyrings survive a
    restart, and so do snapshots if `snapshots` is true.
    """

    host_type = Host
    """The class used for simulated members. Experiments can substitute a subclass."""

    def __init__(
        self,
        n: int = 0,
        *,
        seed: int = 0,
        swim: SwimConfig = LAN,
        serf: SerfConfig | None = SERF,
        wire: bool = False,
        keys: Sequence[bytes] = (),
        pool: PoolKind = "serf",
        snapshots: bool = False,
    ) -> None:
        self.seed = seed
        self.names: list[str] = []
        """All members, in the order in which they were added."""
        self.addresses: dict[str, Address] = {}
        self.hosts: dict[str, Host] = {}
        """The running members."""
        self.keyrings: dict[str, Keyring] = {}
        self.disks: dict[str, Disk] = {}
        self.history: list[tuple[float, str, SimEvent]] = []
        """The events of all members as (time, name, event) tuples."""
        self.listeners: list[Callable[[float, str, SimEvent], None]] = []
        """Callbacks that receive each event. They must not call back into the cluster."""
        self.settings: dict[str, CoreSettings] = {}
        """The settings with which each member starts the next time."""
        self._joiners: dict[str, Joiner] = {}
        self._pool = pool
        self._keys = keys
        self._nonces = self.random("nonces")
        self._snapshots = snapshots
        self.starts: dict[str, int] = {}
        """How many times each member has started."""
        self._address_count = 0
        self._clocks: dict[str, Clock] = {}
        """The clock faults that were active when time last advanced."""
        self._swim = swim
        self._serf = serf
        self._swim_names = NameIndex(shared=True)
        self._serf_names = NameIndex(shared=True)
        self.network = Network(self.random("network"), wire=wire)
        self.queue = self.network.queue
        self.faults = self.network.faults
        digits = len(str(max(n - 1, 0)))
        for number in range(n):
            self.add(f"n{number:0{digits}}")

    def random(self, purpose: str) -> Random:
        """Create an independent random generator, seeded from the cluster's seed and `purpose`."""
        return Random(f"{self.seed}/{purpose}")

    # members

    def add(self, name: str, *, member: str = "", tags: Mapping[str, str] | None = None, label: str = "") -> None:
        """Describe a new member and assign its address, without starting it.

        All other methods identify the member by `name`. `member` is its name in the pool, and thus in views and
        events; it defaults to `name`, and need not be unique. In a nomad pool, `tags` defaults to the minimal tags of
        a server, and `label` to moot's label.
        """
        assert name not in self.settings, f"{name} already exists"
        if tags is None:
            tags = MINIMAL_SERVER_TAGS if self._pool == "nomad" else {}
        self.settings[name] = CoreSettings(
            name=member or name,
            pool=self._pool,
            tags=tags,
            swim=self._swim,
            serf=self._serf or SERF,
            wire=WireConfig(label=label.encode()),
        )
        self.names.append(name)
        self.assign_address(name)

    def boot_cold(self, *, spread: float = 1.0) -> None:
        """Start the first member now. Each other member starts and joins at a random time within `spread` seconds."""
        stagger = self.random("boot")
        first, *others = self.names
        self.queue.after(0.0, self.start, first)
        for name in others:
            self.queue.after(spread * stagger.random(), self.start, name, [first])

    def boot_converged(self) -> None:
        """Start all members with complete member lists and validated addresses, and clear the history."""
        with without_gc():
            for name in self.names:
                self.start(name)
            self.introduce(self.names)
        self.history.clear()

    def introduce(self, names: Sequence[str]) -> None:
        """Make a pool of members that have just started, without joins, gossip or events.

        As in a pool that has run for a while, they have validated each other's addresses, and their snapshots list
        each other. Members that join later are validated as usual.
        """
        first, *others = hosts = [self.hosts[name] for name in names]
        for other in others:
            first.swim.members.put(self.now, other.swim.me)
        first.swim.members.copy_to([other.swim.members for other in others])
        if self._serf is not None:
            for other in others:
                first.serf.table.put(other.serf.table[other.member])
            first.serf.table.copy_to([other.serf.table for other in others])
            for host in hosts:
                host.serf.assume_joined()
        ips = frozenset(host.address.ip for host in hosts)
        snapshot = Restored(alive={host.member: host.address for host in hosts})
        for host in hosts:
            host.swim.gossip.validation.assume_valid(ips)
            host.swim.gossip.withdraw(self.now, host.member)
            if host.disk:
                host.disk.overwrite(snapshot)

    def assign_address(self, name: str) -> None:
        """Assign an unused address to a member. The address takes effect at the next start."""
        number = self._address_count
        self._address_count += 1
        self.addresses[name] = Address(bytes((10, number >> 16, number >> 8 & 255, number & 255)), PORT)

    def set_keys(self, name: str, keys: Sequence[bytes]) -> None:
        """Give a member these keys, the primary one first. They take effect at the next start."""
        self.keyrings[name] = Keyring(keys, lambda: self._nonces.randbytes(NONCE_SIZE))

    def start(self, name: str, join: Sequence[str] = (), policy: JoinPolicy | None = None) -> None:
        """Start a member and make it join the current addresses of the given members, once or as `policy` says.

        If the member has a snapshot, it restores that first. A policy needs the Serf layer. Raises ConfigError when
        the name or the tags of the member are invalid.
        """
        assert name not in self.hosts, f"{name} is running"
        self.starts[name] = self.starts.get(name, 0) + 1
        if self._keys and name not in self.keyrings:
            self.set_keys(name, self._keys)
        if self._snapshots:
            self.disks.setdefault(name, Disk())
        host = self.hosts[name] = self.host_type(
            name,
            self.addresses[name],
            self.network,
            self._observe,
            settings=self.settings[name],
            keyring=self.keyrings.get(name),
            disk=self.disks.get(name),
            create_core=self._create_core,
        )
        core = host.core
        self.network.hosts[host.address] = host
        restored = host.disk.read() if host.disk else None
        if restored and isinstance(core, Serf):
            core.restore(restored.clock, restored.event_clock, restored.query_clock)
        core.start(host.now)
        if restored and isinstance(core, Serf):
            core.rejoin(host.now, restored.alive, restored.failed)
        if join and policy is not None:
            targets = [self.addresses[target] for target in join]
            give_up = partial(self._exit_soon, host, ExitCause.GAVE_UP)
            self._joiners[name] = Joiner(host, self.queue, targets, policy, give_up)
            self._joiners[name].start()
        elif join:
            self.join(name, join)

    def is_joining(self, name: str) -> bool:
        """Whether a member that was started with a join policy is still looking for its pool."""
        return name in self._joiners and self._joiners[name].is_joining

    def _create_core(self, host: Host) -> Swim | Serf:
        settings = self.settings[host.name]
        rng = self.random(f"{host.name}/{self.starts[host.name]}")
        if self._serf is None:
            return Swim(
                member=Member(settings.name, host.address, 1, SwimStatus.ALIVE),
                config=settings.effective_swim(host.keyring),
                effects=host,
                delegate=Delegate(host),
                rng=rng,
                name_index=self._swim_names,
            )
        core = build_core(
            settings,
            address=host.address,
            keyring=host.keyring,
            effects=host,
            rng=rng,
            name_index=self._swim_names,
            serf_name_index=self._serf_names,
        )
        core.moves_coordinate = len(self.names) <= COORDINATES_MAX
        return core

    def _exit_soon(self, host: Host, cause: ExitCause) -> None:
        """End a member's process as soon as the current call into its core has returned."""

        def end(now: float) -> None:
            self.crash(host.name)
            self._observe(host.name, Exited(cause))

        self.queue.after(0.0, host.process, end)

    def crash(self, name: str, *, host_down: bool = False) -> None:
        """Kill a member's process. If `host_down` is true, its machine goes down too, so connections time out."""
        self._joiners.pop(name, None)
        self.network.detach(self.hosts.pop(name), host_down=host_down)

    def restart(self, name: str, join: Sequence[str]) -> None:
        """Kill a member if it is running, then start it again."""
        if name in self.hosts:
            self.crash(name)
        self.start(name, join)

    def pause(self, name: str) -> None:
        """Pause a member's process, as SIGSTOP does."""
        self.faults.paused.add(name)

    def resume(self, name: str) -> None:
        """Resume a paused member, which first handles its pending messages and timers."""
        self.faults.paused.discard(name)
        self.hosts[name].catch_up()

    # commands

    def serf(self, name: str) -> Serf:
        """The Serf core of a running member. Its commands take the current time and return a ticket for `finish`."""
        return self.hosts[name].serf

    def join(self, name: str, targets: Sequence[str]) -> Ticket:
        host = self.hosts[name]
        return host.core.join(host.now, [self.addresses[target] for target in targets])

    def begin_leave(self, name: str) -> Ticket:
        """Start a member's graceful leave, without waiting for it to finish."""
        host = self.hosts[name]
        if host.disk:
            host.disk.append(host.disk.recorder.leave(), is_full=name in self.faults.disk_full)
        return self.serf(name).leave(host.now)

    def leave(self, name: str) -> None:
        """Make a member leave, then end its process."""
        self.finish(name, self.begin_leave(name))
        self.crash(name)

    def force_leave(self, name: str, gone: str, *, prune: bool = False) -> None:
        """Make one member (`name`) force another (`gone`) to leave, and run until the command finishes."""
        self.finish(name, self.serf(name).force_leave(self.hosts[name].now, gone, prune))

    def finish(self, name: str, ticket: Ticket) -> Done:
        """Run the simulation until a member's command finishes. Raises CommandError if the command failed."""
        ends = self.hosts[name].ends
        self.run_until(lambda: ticket in ends, COMMAND_TIMEOUT)
        end = ends[ticket]
        if isinstance(end, CommandDone) and end.error is not None:
            raise CommandError(end.error)
        return end

    # time

    @property
    def now(self) -> float:
        """The virtual time in seconds since the simulation started."""
        return self.queue.now

    def run_for(self, seconds: float) -> None:
        clocks = self.faults.clocks
        if clocks != self._clocks:
            for name, host in self.hosts.items():
                if clocks.get(name) != self._clocks.get(name):
                    host.on_clock_change()
            self._clocks = dict(clocks)
        with without_gc():
            self.queue.run_until(self.now + seconds)

    def run_until(self, condition: Callable[[], bool], timeout: float, *, step: float = 0.1) -> float:
        """Run until a condition holds, checking it every `step` seconds. Returns the elapsed virtual time.

        Raises TimeoutError after `timeout` seconds.
        """
        began = self.now
        while not condition():
            if self.now - began >= timeout:
                raise TimeoutError(f"the condition was not met within {timeout} virtual seconds (seed {self.seed})")
            self.run_for(step)
        return self.now - began

    # views and events

    def view(self, name: str) -> dict[str, str]:
        """The status of each member as the given member sees it."""
        core = self.hosts[name].core
        if isinstance(core, Serf):
            return {member.name: member.status.value for member in core.members()}
        return {member.name: member.status.name.lower() for member in core.members}

    def all_see(self, expected: Mapping[str, str | None]) -> bool:
        """Whether all running members see these statuses. None means that a member is not listed."""
        return all(
            host.status_of(name) == status for host in self.hosts.values() for name, status in expected.items()
        )

    def converged(self) -> bool:
        """Whether all members have started, and every view shows just the running members as alive."""
        running = {host.member for host in self.hosts.values()}
        return self.starts.keys() >= set(self.names) and all(
            {other for other, status in self.view(name).items() if status == "alive"} == running
            for name in self.hosts
        )

    def events_of[E](self, kind: type[E]) -> list[tuple[float, str, E]]:
        """All events of one type as (time, name, event) tuples."""
        return [(when, name, event) for when, name, event in self.history if isinstance(event, kind)]

    def _observe(self, name: str, event: SimEvent) -> None:
        self.history.append((self.now, name, event))
        for listener in self.listeners:
            listener(self.now, name, event)
        if isinstance(event, NameInUse):
            self._exit_soon(self.hosts[name], ExitCause.NAME_TAKEN)
