"""Observes a real serf agent and sends requests to it, over its client RPC. All functions block."""

import contextlib
import time
from base64 import b64encode
from collections.abc import Mapping
from pathlib import Path
from typing import Final, assert_never

from msgspec.structs import replace

from moot.agent.serf_rpc.client import RpcClient, RpcError, RpcMember
from moot.common.errors import MootError
from moot.gossip.net.disk.files import load_keys
from moot.gossip.serf.pools import check_own_tags
from moot.gossip.wire.pack import i64
from moot.lab.cluster.status import ClusterAgent
from moot.lab.history.metadata import Metadata
from moot.lab.history.observer import Observer
from moot.lab.history.records import SAMPLE_INTERVAL, EventDelivered, PollFailure, Sample, Seen
from moot.lab.interpreter.backend import REQUEST_TIMEOUT
from moot.lab.language import operations as op
from moot.lab.language.errors import ClusterError
from moot.lab.language.keys import key_of
from moot.lab.language.views import Status
from moot.lab.programs.list_gaps import ListGaps
from moot.lab.programs.program import Report
from moot.lab.programs.tags import confirm_tags

POLL_INTERVAL: Final = 0.2
"""Seconds between polls of the agent's member list."""
POLL_TIMEOUT: Final = 10.0
"""How long the agent may take to answer a poll, in seconds. It locks its list for 6 s to prune a live member."""
RPC_TIMEOUT: Final = 30.0


def send_request(agent: ClusterAgent, request: op.Request, token: str) -> op.Reply:
    """Carry out a request. Raises MootError or OSError."""
    with RpcClient(agent.rpc, token, timeout=REQUEST_TIMEOUT) as client:
        match request:
            case op.Leave():
                client.call("leave")
            case op.Join(targets=addresses):
                reached = i64(client.call("join", Existing=list(addresses), Replay=False), b"Num")
                if not reached:
                    raise ClusterError("could not join any member")
                return op.Joined(reached, len(addresses))
            case op.Tag():
                _tag(client, agent, request)
            case op.ForceLeave(member) | op.Prune(member):
                client.call("force-leave", Node=member[0], Prune=isinstance(request, op.Prune))
            case op.SendEvent(name, payload):
                client.call("event", Name=name, Payload=payload.encode(errors="surrogateescape"), Coalesce=False)
            case op.SendQuery(name):
                return op.Responded(sum(reply.kind == "response" for reply in client.query(name)))
            case op.KeyRequest(action, word):
                if action == "list":
                    client.call("list-keys")
                else:
                    client.call(f"{action}-key", Key=b64encode(key_of(word)).decode())
            case op.Custom():
                raise AssertionError("`check` refuses this")
            case _:
                assert_never(request)
    return None


def _tag(client: RpcClient, agent: ClusterAgent, request: op.Tag) -> None:
    def own_tags() -> Mapping[str, str] | None:
        return next((each.tags for each in client.members() if each.name == agent.member), None)

    check_own_tags("serf", dict(request.tags))  # as in the simulator; moot's agents could refuse the member otherwise
    problem = ""
    try:
        client.call("tags", Tags=dict(request.tags), DeleteTags=list(request.removed))
    except RpcError as error:
        problem = str(error)
    confirm_tags(request, own_tags, problem)


def observe_members(agent: ClusterAgent, token: str, keyring: Path, report: Report, speed: float = 1.0) -> None:
    """Report what the agent sees, until it exits.

    Serf reports neither incarnations nor suspicions. The agent's keys are read from its keyring file, if it has one.
    `speed` is that of the cluster's clock, on which a list is out of date long before its poll times out.
    """
    known: dict[str, Seen] = {}
    observer = Observer(agent.name, report)
    sample_at = 0.0
    gaps = ListGaps(agent.name, report, speed)
    while not agent.has_ended:
        overdue_at = time.monotonic() + POLL_TIMEOUT / speed
        try:
            with RpcClient(agent.rpc, token, timeout=POLL_TIMEOUT) as client:
                while not agent.has_ended:
                    members = client.members()
                    now = time.monotonic()
                    if now > overdue_at:
                        gaps.on_failure(overdue_at, PollFailure.TIMEOUT, "the response was late")
                    view = {each.name: _seen(now, agent.name, each) for each in members}
                    _report_changes(now, known, view, report)
                    known = view
                    gaps.on_answer(now)
                    if now >= sample_at:
                        sample_at = now + SAMPLE_INTERVAL
                        overdue_at = now + POLL_TIMEOUT / speed
                        stats = client.stats()["serf"]
                        health, ltime = int(stats["health_score"]), int(stats["member_time"])
                        report(Sample(now, agent.name, health=health, ltime=ltime))
                        if keyring.exists():
                            observer.on_keys(now, load_keys(keyring))
                    time.sleep(POLL_INTERVAL)
                    overdue_at = time.monotonic() + POLL_TIMEOUT / speed
        except (OSError, MootError) as error:  # the agent is starting, is paused, hangs, or has exited
            if agent.is_running:
                gaps.on_failure(min(time.monotonic(), overdue_at), PollFailure.ERROR, str(error))
        time.sleep(POLL_INTERVAL)


def _seen(now: float, observer: str, member: RpcMember) -> Seen:
    metadata = Metadata.of(member.tags, member.versions)
    return Seen(now, observer, member.name, Status(member.status), address=str(member.address), metadata=metadata)


def _report_changes(now: float, old: Mapping[str, Seen], new: Mapping[str, Seen], report: Report) -> None:
    for name, seen in new.items():
        before = old.get(name)
        if before is None or replace(before, at=now) != seen:
            report(seen)
    for name in old.keys() - new.keys():
        report(Seen(now, old[name].observer, name, Status.NONE))


def observe_events(agent: ClusterAgent, token: str, report: Report) -> None:
    """Report the user events that the agent delivers, until it exits."""
    while not agent.has_ended:
        with contextlib.suppress(OSError, MootError), RpcClient(agent.rpc, token, timeout=RPC_TIMEOUT) as client:
            for event in client.events("user"):
                payload = event.payload.decode(errors="replace")
                report(EventDelivered(time.monotonic(), agent.name, event.name, payload, event.ltime))
        time.sleep(POLL_INTERVAL)
