"""The checker for the convergence of views."""

from collections import Counter
from collections.abc import Iterator, Set
from math import inf

from msgspec.structs import replace

from moot.lab.checks.agreement import AgreementChecker, Dispute, Examination
from moot.lab.checks.gaps import describe_outsiders, list_gaps
from moot.lab.checks.heartbeats import Servers
from moot.lab.checks.splits import sides_of
from moot.lab.checks.timeline import Span, Timeline
from moot.lab.checks.verdicts import Verdict, wrong_view
from moot.lab.model.connectivity import Connectivity
from moot.lab.model.coverage import Observable
from moot.lab.model.symptoms import Claim, Truth
from moot.lab.model.views import GONE, IP_ADDRESS, SUSPICION_MAX, Status, host_of


class Convergence(AgreementChecker):
    """At most `within` seconds after a disturbance, views list exactly the running members of their pool as alive.

    They must stay that way until the next disturbance. A member counts as alive only at its current address, and
    until a view has suspected it for 30 s (times the program's pace). If `listed` is set, views must also agree
    about the status of members that are gone. With `excuse-splits`, parts of a pool are judged separately if
    operations have left them no way to find each other, as when they have forced each other out.

    While links are cut, each set of members that all reach each other is judged by itself. A member is left out if an
    agent that it is cut off from can still talk to that set, because accusations spread by gossip. Paused agents
    are left out too, and so are members that the cluster did not start.

    A client that sends heartbeats is judged only in the views of a connected majority of its servers. It must be
    alive if it reaches them, and gone if it is down or has no path to them, except in the failover after an election.
    """

    listed: bool = False
    excuse_splits: bool = False

    def needs(self) -> list[Observable]:
        return [Observable.MEMBERS]

    def judge(self, run: Timeline) -> Verdict:
        return self._judge_agreement(run, "views").noting(describe_outsiders(run))

    def _examine(self, run: Timeline, window: Span) -> Examination:
        at = window.began
        member_of = {life.agent: life.member for life in run.lifetimes if life.covers(at)}
        listed = run.subjects()
        down = listed.difference(member_of.values(), run.outsiders, run.heartbeat_clients)
        links = run.links(run.lasting_faults_at(at))
        gaps = list_gaps(run)
        unreadable = {agent for agent in gaps if any(self._hides_outcome(run, gap, window) for gap in gaps[agent])}
        readable = set(run.observers) - unreadable
        awake = run.awake(at)
        found = Examination(is_partial=len(awake) < len(member_of) or bool(unreadable))
        pools = run.pools_before(window.ended).split(sorted(awake - run.heartbeat_clients))
        if self.excuse_splits:
            sides = [side for members in pools for side in sides_of(run, members, *window)]
            found.is_partial |= len(sides) > len(pools)
            pools = sides
        for members in pools:
            pool = frozenset(members)
            for clique in _cliques(links, pool):
                found.is_partial |= clique != pool
                observers = clique & readable
                if not observers or len(clique) == 1 < len(pool):
                    continue
                # a member without a view need not be part of the pool
                running = {
                    member_of[agent]
                    for agent in _undisputed(links, clique, pool)
                    if agent in readable or member_of[agent] in listed
                }
                # a small minority would have to probe many unreachable members before it gets to a dead one
                gone = down if 2 * len(clique) >= len(pool) else set()
                found.is_empty &= not (running or gone)
                found.disputes += _missing(run, window, observers, running)
                for member in sorted(gone):
                    found.disputes += self._lingering(run, window, observers, member, run.truth(member, at))
                self._add_suspicions(found, run, window, observers, running)
        for client in sorted(run.heartbeat_clients & run.lives_by_member.keys()):
            self._add_client(found, run, window, readable, client)
        return found

    def _add_client(self, found: Examination, run: Timeline, window: Span, readable: Set[str], client: str) -> None:
        at = window.began
        servers = Servers(run, client)
        quorum = servers.quorum(at)
        faults = run.lasting_faults_at(at)
        truth = run.truth(client, at)
        if truth is Truth.RUNNING and servers.are_out_of_reach(at):
            truth = Truth.UNREACHABLE
        is_hindered = not quorum.isdisjoint(run.links(faults, any_block=True).cuts(client).either_way)
        if not quorum or truth is Truth.PAUSED or (truth is Truth.RUNNING and is_hindered):
            found.is_partial = True
            return
        if truth is Truth.RUNNING:
            found.disputes += _missing(run, window, quorum & readable, {client})
            return
        failover_ends = max((span.ended for span, _ in servers.failovers() if span.began <= at), default=-inf)
        for dispute in self._lingering(run, window, quorum & readable, client, truth):
            wrong_until = min(dispute.span.ended, window.ended, run.end)
            if not at + self.within < wrong_until <= failover_ends + self.within:
                found.disputes.append(dispute)
                continue
            found.is_partial = True
            if dispute.span.ended == window.ended == inf:
                found.decided_at = max(failover_ends + self.within, found.decided_at or 0.0)

    def _lingering(
        self, run: Timeline, window: Span, observers: Set[str], member: str, truth: Truth
    ) -> Iterator[Dispute]:
        """Yield the last time at which each view was wrong about a member that should be gone."""
        courses = {observer: run.course(observer, member, *window) for observer in sorted(observers)}
        final = Counter(course[-1][1].status for course in courses.values())
        usual = max(sorted(GONE), key=lambda status: (final[status] and status is not Status.NONE, final[status]))
        for observer, course in courses.items():
            coverage = run.coverage[observer]
            expected = GONE
            if self.listed and coverage.is_exact:
                expected = frozenset({usual})
            elif self.listed and usual is not Status.NONE and final[usual]:
                expected = coverage.unlisted | {usual}
            if wrong := [(span, seen) for span, seen in course if seen.status not in expected]:
                span, seen = wrong[-1]
                evidence = wrong_view(span.began, seen, truth)
                if seen.status in GONE:
                    others = Claim.of(usual).sentence("others", "it", plural=True)
                    evidence = replace(
                        evidence, text=f"{Claim.of(seen.status).sentence(observer, member)}, but {others}"
                    )
                yield Dispute(span, evidence)

    def _add_suspicions(
        self, found: Examination, run: Timeline, window: Span, observers: Set[str], running: Set[str]
    ) -> None:
        """A suspicion of a running member is a dispute once it has lasted too long, and undecided until then."""
        suspicions = [
            (span, seen)
            for (observer, member), spans in run.suspicions.items()
            if observer in observers and member in running
            for span, seen in spans
            if span.ended > window.began
        ]
        # On a lossy network, some suspicion is always open. So do not wait for those that follow a refuted one.
        deadline = window.began + self.within
        refuted_at = min((span.ended for span, _ in suspicions if span.began > deadline), default=inf)
        for span, seen in suspicions:
            started_at = max(life.began for life in run.lives_by_member[seen.subject] if life.covers(window.began))
            too_long_at = max(span.began, started_at) + SUSPICION_MAX * run.pace
            if too_long_at < min(span.ended, window.ended, run.end):
                ended = span.ended if span.ended < window.ended else inf
                evidence = wrong_view(too_long_at, seen, Truth.RUNNING, f"without a break since {span.began:.1f}s")
                found.disputes.append(Dispute(Span(too_long_at, ended), evidence))
            elif span.ended == window.ended == inf and span.began < refuted_at:
                found.decided_at = max(too_long_at, found.decided_at or 0.0)


def _cliques(links: Connectivity, pool: Set[str]) -> Iterator[set[str]]:
    """Divide a pool into sets of agents that all reach each other."""
    rest = set(pool)
    while rest:
        clique = links.clique(rest)
        yield clique
        rest -= clique


def _undisputed(links: Connectivity, clique: Set[str], pool: Set[str]) -> Set[str]:
    """The agents of a clique that no misled agent can accuse there."""
    others = pool - clique
    heard = [agent for agent in others if not clique.isdisjoint(links.reached_from([agent], pool))]
    return {agent for agent in clique if links.cuts(agent).either_way.isdisjoint(heard)}


def _missing(run: Timeline, window: Span, observers: Set[str], running: Set[str]) -> Iterator[Dispute]:
    """Yield the last time at which each view did not have a running member as alive, at its current address."""
    in_order = sorted(observers)
    for member in sorted(running - run.always_alive(observers)):
        lives = run.lives_by_member[member]
        old = {life.address for life in lives if run.is_old_address(member, life.address, window.began)}
        hosts = {host_of(life.address) for life in lives}
        for observer in in_order:
            for span, seen in reversed(run.course(observer, member, *window)):
                if seen.status is not Status.ALIVE:
                    claim = Claim.of(seen.status)
                elif seen.address in old:
                    claim = Claim.OLD_ADDRESS
                elif observer != member and _is_elsewhere(seen.address, hosts):
                    claim = Claim.WRONG_ADDRESS
                else:
                    continue
                yield Dispute(span, wrong_view(span.began, seen, Truth.RUNNING, claim=claim))
                break


def _is_elsewhere(address: str, hosts: Set[str]) -> bool:
    """Whether an address has an IP address that is none of these. Programs may also list host names, or nothing."""
    match = IP_ADDRESS.search(address)
    return match is not None and match[0] not in hosts and match[0] != "0.0.0.0"
