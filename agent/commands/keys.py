"""Encryption keys: `moot keygen`, and `moot keys` for those of the whole pool."""

import base64
import secrets
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

import click

from moot.agent.commands.console import address_option, connected, input_of, json_option, print_json, print_table
from moot.gossip.text import count, printable
from moot.http.client import ApiClient, ApiError, KeysRefused

TRIES = 3
"""How often a rotation repeats a step that some members have not done."""
Member = Mapping[str, Any]
"""A member as /v1/moot/keys lists it."""
DONE = {"install": "installed", "use": "used", "remove": "removed"}


def _new_key() -> str:
    return base64.b64encode(secrets.token_bytes(32)).decode()


def _key(_ctx: click.Context, _param: click.Parameter, value: str | None) -> str | None:
    return None if value is None else input_of(value).decode("ascii", "replace").strip()


key_argument = click.argument("key", callback=_key)
force_option = click.option("--force", is_flag=True, help="Do it even if members lose their connection to the pool.")


@click.command("keygen")
def keygen() -> None:
    """Generate a key for `moot agent --encrypt`, and print it as base64. All agents of a pool need the same key."""
    click.echo(_new_key())


@click.group("keys")
def keys() -> None:
    """List and change the encryption keys of the pool.

    KEY is the id of a key as `moot keys list` prints it, a key in base64, or - for standard input, which other users
    of the machine cannot read. Members encrypt with the primary key, and decrypt with all keys.
    """


@keys.command("list")
@click.option("--show", is_flag=True, help="Also print the keys themselves.")
@address_option
@json_option
def list_command(show: bool, address: str | None, as_json: bool) -> None:
    """List the keys, and the members that lack one.

    Exit code 1 if an alive member does not answer, or lacks a primary key.
    """
    with connected(address) as client:
        listing = client.keys(show=show)
    members = listing["members"]
    if as_json:
        print_json(listing)
    else:
        answered = sum(member["state"] == "answered" for member in members)
        click.echo(f"{answered} of {count(len(members), 'member')} listed their keys")
        rows = [[key["id"], str(len(key["holders"])), str(len(key["primary_of"]))] for key in listing["keys"]]
        if show:
            rows = [[*row, key["key"]] for row, key in zip(rows, listing["keys"], strict=True)]
        print_table(["Id", "Held by", "Primary of", *["Key"] * show], rows)
        for problem in _problems(listing):
            click.echo(printable(problem))
    primaries = {member["primary"] for member in members if member["primary"]}
    if any(member["state"] in ("silent", "refused") for member in members) or any(
        key["lacking"] for key in listing["keys"] if key["id"] in primaries
    ):
        raise click.ClickException(
            "some members may lack a key that is in use; `moot keys install ID` gives it to them"
        )


def _problems(listing: Mapping[str, Any]) -> Iterator[str]:
    for key in listing["keys"]:
        yield from (f"{name} lacks {key['id']}" for name in key["lacking"])
    for member in listing["members"]:
        name, status = member["name"], member["status"]
        if member["state"] == "silent":
            yield f"{name} is {status} and did not answer"
        elif member["locked_out"]:
            yield f"{name} is back, but encrypts with an unknown key: configure the present key, and restart it"
        elif member["state"] == "unreachable":
            yield f"{name} {status}, so its keys are unknown"
        elif member["text"]:
            yield f"{name} says: {member['text']}"


@keys.command("install")
@key_argument
@address_option
@json_option
def install_command(key: str, address: str | None, as_json: bool) -> None:
    """Install a key on all members. They decrypt with it, but do not encrypt."""
    _change("install", key, False, address, as_json)


@keys.command("use")
@key_argument
@force_option
@address_option
@json_option
def use_command(key: str, force: bool, address: str | None, as_json: bool) -> None:
    """Make all members encrypt with an installed key. Refused while a member may lack it, also a failed one."""
    _change("use", key, force, address, as_json)


@keys.command("remove")
@key_argument
@force_option
@address_option
@json_option
def remove_command(key: str, force: bool, address: str | None, as_json: bool) -> None:
    """Remove a key from all members. Refused while a member encrypts with it, or may lack the primary key."""
    _change("remove", key, force, address, as_json)


def _change(operation: str, key: str, force: bool, address: str | None, as_json: bool) -> None:
    with connected(address, changes=True) as client:
        try:
            change = client.change_keys(operation, key, force=force)
        except KeysRefused as refusal:
            if as_json:
                print_json({"error": str(refusal), "blockers": refusal.blockers, "hints": refusal.hints})
            raise _failure(str(refusal), refusal.hints) from None
    done, key_id, members = DONE[operation], change["id"], count(change["asked"], "member")
    if as_json:
        print_json(change)
    else:
        click.echo(f"key {key_id} {done} on {len(change['done'])} of {members}")
        for name in change["unreachable"]:
            click.echo(f"{printable(name)} failed and was not asked")
    failed = [f"{name}: {reason}" for name, reason in change["failed"].items()]
    failed += [f"{name}: no answer" for name in change["silent"]]
    if failed:
        again = f"repeat it: moot keys {operation} {key_id}{' --force' * force}"
        raise _failure(f"key {key_id} not {done} on {len(failed)} of {members}: {'; '.join(failed)}", [again])


def _failure(reason: str, hints: Sequence[str]) -> click.ClickException:
    return click.ClickException("\n  - ".join(map(printable, (reason, *hints))))


@keys.command("rotate")
@click.option("--new", metavar="KEY", callback=_key, help="The new primary key.  [default: a random one]")
@click.option("--keep-old", is_flag=True, help="Do not remove the old keys.")
@click.option("--force", is_flag=True, help="Ignore failed members. They lack the new key if they come back.")
@address_option
@json_option
def rotate_command(new: str | None, keep_old: bool, force: bool, address: str | None, as_json: bool) -> None:
    """Install a new key, use it, and remove the others. Each step waits until all members have done it.

    If a step fails, the old keys stay installed, and the command prints how to go on. Agents without a keyring file
    lose the new key when they restart, so add it to their configuration (docs/security.md).
    """
    steps: list[Step] = []

    def report(step: Step) -> None:
        steps.append(step)
        if not as_json:
            click.echo(f"{step.name:<8} {printable(step.text)} ({step.seconds:.1f} s)")

    with connected(address, changes=True) as client:
        rotation = Rotation(client, force=force, keep_old=keep_old, report=report)
        failure: click.ClickException | None = None
        try:
            rotation.run(_new_key() if new is None else new)
        except RotationStopped as stop:
            failure = _failure(str(stop), stop.hints)
        except ApiError as error:
            # before the first step, a refusal such as that of a pool without encryption is final
            is_final = 400 <= error.status < 500 and not rotation.id
            failure = _failure(str(error), () if is_final else rotation.ways_on())
        except KeyboardInterrupt:
            click.echo("\n  - ".join(["moot: interrupted", *rotation.ways_on()]), err=True)
            raise
    if as_json:
        done = [{"step": step.name, "text": step.text, "seconds": round(step.seconds, 3)} for step in steps]
        print_json({"id": rotation.id, "old": rotation.old, "done": failure is None, "steps": done})
    if failure is not None:
        raise failure
    if not as_json:
        click.echo(f"rotated to {rotation.id}; `moot keys list --show` prints the key")


class Step(NamedTuple):
    """A finished step of a rotation."""

    name: str
    text: str
    seconds: float


class RotationStopped(Exception):
    """Some members have not done a step. `hints` say how to go on."""

    def __init__(self, text: str, hints: Sequence[str]) -> None:
        super().__init__(text)
        self.hints = hints


class Rotation:
    """Replaces the keys of a pool, in steps after which all alive members still decrypt each other's messages.

    So it can stop after any step, and continue later with the same new key. `force` ignores failed members.
    """

    def __init__(self, client: ApiClient, *, force: bool, keep_old: bool, report: Callable[[Step], None]) -> None:
        self._client = client
        self._force = force
        self._keep_old = keep_old
        self._report = report
        self.id = ""
        """The id of the new key, once a member may have it."""
        self.old: list[str] = []

    def run(self, new: str) -> None:
        """Replace all keys by `new`: base64, or the id of an installed key. Raises RotationStopped, ApiError."""
        began = time.monotonic()
        listing = self._client.keys()
        if problems := self._problems(listing["members"], lambda member: ""):
            failed = [member["name"] for member in listing["members"] if member["state"] == "unreachable"]
            hints = [f"bring {name} back first, or mark it as left: moot force-leave {name}" for name in failed]
            hints.append("or ignore failed members with --force" if failed else "try again in a moment")
            raise RotationStopped(f"nothing was changed: {'; '.join(problems)}", hints)
        installed = [key["id"] for key in listing["keys"]]
        members = count(sum(member["state"] == "answered" for member in listing["members"]), "member")
        self._report(Step("check", f"{members}, keys: {', '.join(installed)}", time.monotonic() - began))
        self._step("install", new, lambda member: "" if self.id in member["keys"] else f"lacks {self.id}")
        self.old = [key for key in installed if key != self.id]
        self._step("use", self.id, lambda member: "" if member["primary"] == self.id else f"does not use {self.id}")
        for old in () if self._keep_old else self.old:
            self._step("remove", old, partial(_still_has, old))

    def ways_on(self) -> list[str]:
        """How to continue after a stop, and how to go back."""
        if not self.id:
            return ["start again: moot keys rotate"]
        flags = "".join([" --keep-old" * self._keep_old, " --force" * self._force])
        back = [f"or go back to the old key: moot keys use {key}" for key in self.old[:1]]
        return [f"continue when that is repaired: moot keys rotate --new {self.id}{flags}", *back]

    def _step(self, operation: str, key: str, problem: Callable[[Member], str]) -> None:
        """Repeat an operation until no member that answers has the `problem`."""
        began = time.monotonic()
        for _ in range(TRIES):
            try:
                change = self._client.change_keys(operation, key, force=self._force)
            except KeysRefused as refusal:
                raise RotationStopped(f"stopped at {operation}: {refusal}", self.ways_on()) from refusal
            self.id = self.id or change["id"]
            members = self._client.keys()["members"]
            problems = self._problems(members, problem)
            if not problems:
                done = count(sum(member["state"] == "answered" for member in members), "member")
                self._report(Step(operation, f"{change['id']}, seen on {done}", time.monotonic() - began))
                return
        if operation == "install" and not any(self.id in member["keys"] for member in members):
            self.id = ""
        reasons = "; ".join([*problems, *(f"{name}: {reason}" for name, reason in change["failed"].items())])
        raise RotationStopped(f"stopped at {operation}: {reasons}", self.ways_on())

    def _problems(self, members: Sequence[Member], problem: Callable[[Member], str]) -> list[str]:
        """The members that prevent the next step, with the reasons."""
        found = []
        for member in members:
            match member["state"]:
                case "answered":
                    reason = problem(member)
                case "unreachable":
                    reason = "" if self._force else "failed, so it cannot get the key"
                case "silent":
                    reason = "did not answer"
                case _:
                    reason = f"says: {member['text']}"
            if reason:
                found.append(f"{member['name']} {reason}")
        return found


def _still_has(key: str, member: Member) -> str:
    return f"still has {key}" if key in member["keys"] else ""
