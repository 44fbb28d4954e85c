"""Shared by the commands: the connection to an agent, names of members, input, tables and signals."""

import contextlib
import json
import os
import re
import signal
import sys
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from shutil import get_terminal_size
from textwrap import wrap
from types import FrameType
from typing import TYPE_CHECKING, Any, Final, TypeVar

import click

from moot.agent.cluster.directory import running_clusters
from moot.gossip.errors import ConfigError
from moot.gossip.faults.selectors import natural
from moot.gossip.text import printable
from moot.http.client import ApiClient, ApiError, reason_of

if TYPE_CHECKING:
    import ssl

    from click.shell_completion import CompletionItem

Command = TypeVar("Command", bound=Callable[..., object])
Member = dict[str, Any]
"""A member as /v1/agent/members has it."""

DEFAULT_ADDRESS: Final = "http://127.0.0.1:4646"
HINTS: Final = {
    403: ". Hint: the agent requires an access token; set MOOT_TOKEN",
    501: ". Hint: this agent is a client, which is in no pool; ask one of its servers with --address",
}
"""Advice by the status of an HTTP response."""
COLOURS: Final = {"alive": "green", "suspect": "yellow", "leaving": "yellow", "left": "bright_black", "failed": "red"}
STOPPING: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def address_option(command: Command) -> Command:
    """`--address URL`, for `connected`."""
    return click.option("--address", metavar="URL", help="The agent to ask; see `moot --help`.")(command)


def json_option(command: Command) -> Command:
    """`--json`, given to the command as `as_json`."""
    return click.option("--json", "as_json", is_flag=True, help="Print JSON.")(command)


@contextlib.contextmanager
def connected(address: str | None, *, changes: bool = False) -> Iterator[ApiClient]:
    """A client for an agent. Errors of the API end the command with a message.

    Before it `changes` an agent that `--address` does not name, the command prints which one that is.
    """
    place = ""
    if address is None:
        address, place = find_agent()
    if changes and place:
        click.echo(f"agent: {address} ({place})", err=True)
    try:
        client = client_of(address, timeout=40.0)  # a join may take as long as a stream in the WAN profile
    except ValueError as error:
        raise click.UsageError(str(error)) from None
    try:
        yield client
    except ApiError as error:
        raise click.ClickException(printable(f"{error}{HINTS.get(error.status, '')}")) from None


def find_agent() -> tuple[str, str]:
    """The address of the agent to ask without `--address`, and where it was found. Raises ConfigError."""
    for variable in ("MOOT_ADDR", "NOMAD_ADDR"):
        if address := os.environ.get(variable):
            return address, variable
    if running := running_clusters():
        from moot.agent.cluster.client import find  # loads msgspec

        if len(running) > 1:
            names = ", ".join(running)
            raise ConfigError(
                f'several clusters are running; choose one by eval "$(moot cluster env --name {names})"'
            )
        for agent in find().status().members:
            if agent.url and agent.state == "running":
                return agent.url, f"cluster {running[0]}"
    return DEFAULT_ADDRESS, ""


def client_of(address: str, timeout: float, variables: Mapping[str, str] = os.environ) -> ApiClient:
    """A client with the token and the TLS settings of the environment. Raises ValueError, ConfigError."""
    token = variables.get("MOOT_TOKEN") or variables.get("NOMAD_TOKEN", "")
    tls = tls_context(variables) if address.lower().startswith("https://") else None
    server_name = variables.get("NOMAD_TLS_SERVER_NAME", "")
    return ApiClient(address, token=token, timeout=timeout, tls=tls, server_name=server_name)


def tls_context(variables: Mapping[str, str]) -> "ssl.SSLContext":
    """The settings for TLS of Nomad's command line. Raises ConfigError for files that cannot be used.

    Without NOMAD_CACERT and NOMAD_CAPATH (a folder of such files) the system's authorities are trusted.
    """
    import ssl  # slow to load

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if path := variables.get("NOMAD_CACERT"):
        with _naming("NOMAD_CACERT", path):
            context.load_verify_locations(path)
    elif path := variables.get("NOMAD_CAPATH"):
        with _naming("NOMAD_CAPATH", path), os.scandir(path) as entries:
            for entry in filter(os.DirEntry.is_file, entries):
                context.load_verify_locations(entry.path)
    else:
        context.load_default_certs()
    if variables.get("NOMAD_SKIP_VERIFY", "").lower() in ("1", "t", "true"):
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    certificate, key = variables.get("NOMAD_CLIENT_CERT"), variables.get("NOMAD_CLIENT_KEY")
    if certificate and key:
        with _naming("NOMAD_CLIENT_CERT and NOMAD_CLIENT_KEY", f"{certificate} and {key}"):
            context.load_cert_chain(certificate, key)
    elif certificate or key:
        raise ConfigError("NOMAD_CLIENT_CERT and NOMAD_CLIENT_KEY need each other")
    return context


@contextlib.contextmanager
def _naming(variable: str, path: str) -> Iterator[None]:
    """Raise ConfigError with the variable and the path in place of OSError."""
    try:
        yield
    except OSError as error:
        raise ConfigError(f"{variable}: {path}: {reason_of(error)}") from None


def members_of(client: ApiClient) -> tuple[dict[str, Any], list[Member]]:
    """The agent that was asked (name, region, datacenter, address), and the members that it sees, sorted by name."""
    answer = client.members()
    try:
        observer = {
            "name": answer["ServerName"],
            "region": answer["ServerRegion"],
            "datacenter": answer["ServerDC"],
            "address": client.url,
        }
        return observer, sorted(answer["Members"], key=lambda member: natural(member["Name"]))
    except (KeyError, TypeError):
        raise click.ClickException(f"the server at {client.url} does not speak the agent's API") from None


def names_of(member: Mapping[str, Any]) -> list[str]:
    """The full name of a member and, in a pool of Nomad servers, the one without the region."""
    full, region = member["Name"], (member["Tags"] or {}).get("region")
    return [full, full.removesuffix(f".{region}")] if region else [full]


def full_names(client: ApiClient, names: Iterable[str]) -> list[str]:
    """The full names of members. The region can be missing if only one member fits. Raises ClickException."""
    observer, members = members_of(client)
    return [full_name(observer["name"], members, name) for name in names]


def full_name(observer: str, members: Collection[Mapping[str, Any]], name: str) -> str:
    """The full name of one of these members, which `observer` has listed. Raises ClickException."""
    found = [member["Name"] for member in members if name in names_of(member)]
    if name in found or len(found) == 1:
        return name if name in found else str(found[0])
    from difflib import get_close_matches

    known = {each: member["Name"] for member in members for each in names_of(member)}
    close = found or [known[each] for each in get_close_matches(name, known, n=1)]
    hint = f"did you mean {' or '.join(close)}?" if close else "`moot members` lists them"
    raise click.ClickException(printable(f"{observer} knows no member {name}; {hint}"))


def complete_member(ctx: click.Context, _param: click.Parameter, incomplete: str) -> "list[CompletionItem]":
    """Names of members for the shell, if an agent answers within a second."""
    from click.shell_completion import CompletionItem

    with contextlib.suppress(ApiError, ConfigError, ValueError):
        members = client_of(ctx.params.get("address") or find_agent()[0], timeout=1.0).members()["Members"]
        return [
            CompletionItem(member["Name"], help=member["Status"])
            for member in members
            if member["Name"].startswith(incomplete) and member["Name"].isprintable()
        ]
    return []


def input_of(text: str) -> bytes:
    """The bytes of an argument, or of standard input if it is `-`. Raises ClickException."""
    if text != "-":
        return os.fsencode(text)
    if sys.stdin is None:
        raise click.ClickException("standard input is closed")
    return sys.stdin.buffer.read()


def pairs_of(_ctx: click.Context, _param: click.Parameter, values: Iterable[str]) -> dict[str, str]:
    """The values of a repeatable option `KEY=VALUE`."""
    found = {}
    for text in values:
        key, equals, value = text.partition("=")
        if not (key and equals):
            raise click.BadParameter(f"{text!r} must be KEY=VALUE")
        found[key] = value
    return found


def print_json(value: object) -> None:
    """Print a JSON document: indented on a terminal, else in one line."""
    click.echo(json.dumps(value, indent=2 if sys.stdout.isatty() else None))


def print_table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> None:
    """Print aligned columns. On a terminal, a long text in the last one continues below, after a space or comma."""
    table = [list(head), *(list(map(printable, row)) for row in rows)]
    if sys.stdout.isatty():
        *widths, _ = (max(map(len, column)) + 2 for column in zip(*table, strict=True))
        room = max(12, get_terminal_size().columns - sum(widths))
        table = [
            [*(row[:-1] if number == 0 else [""] * len(widths)), part]
            for row in table
            for number, part in enumerate(
                wrap(re.sub(r",(?=\S)", ", ", row[-1]), room, break_on_hyphens=False) or [""]
            )
        ]
    click.echo("\n".join(columns(table[0], table[1:])))


def columns(head: Sequence[str], rows: Iterable[Sequence[str]]) -> list[str]:
    """The lines of a table. A status has a colour, which `click.echo` removes unless it writes to a terminal."""
    table = [list(head), *([printable(cell) for cell in row] for row in rows)]
    widths = [max(map(len, column)) for column in zip(*table, strict=True)]

    def padded(cell: str, width: int) -> str:
        text = click.style(cell, fg=COLOURS[cell]) if cell in COLOURS else cell
        return text + " " * (width - len(cell))

    return ["  ".join(map(padded, row, widths)).rstrip() for row in table]


def wait_until(check: Callable[[], bool], timeout: float, pause: float = 0.1) -> bool:
    """Call `check` every `pause` seconds until it returns True; False after `timeout` seconds."""
    deadline = time.monotonic() + timeout
    while not check():
        if time.monotonic() >= deadline:
            return False
        time.sleep(pause)
    return True


class Interrupted(KeyboardInterrupt):
    """SIGINT, SIGTERM or SIGHUP arrived; its number is the argument."""


@contextlib.contextmanager
def exit_on_signal(result: str) -> Iterator[None]:
    """Let SIGINT, SIGTERM and SIGHUP raise Interrupted in the block. If that leaves the block, the command exits.

    The exit code is then 128 + the number of the signal, and the message has `result`, such as "the cluster has
    ended". Only the first signal counts, so that another one does not interrupt the cleanup. Under nohup SIGHUP stays
    ignored.
    """

    def interrupt(number: int, _frame: FrameType | None) -> None:
        for each in before:
            signal.signal(each, signal.SIG_IGN)
        raise Interrupted(number)

    before = {
        number: signal.getsignal(number)
        for number in STOPPING
        if number != signal.SIGHUP or signal.getsignal(number) is not signal.SIG_IGN
    }
    try:
        for number in before:
            signal.signal(number, interrupt)
        yield
    except Interrupted as error:
        number = signal.Signals(error.args[0])
        click.echo(f"moot: interrupted by {number.name}; {result}", err=True)
        raise click.exceptions.Exit(128 + number) from None
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
