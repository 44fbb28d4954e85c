"""Connects a command to the agent that it should ask, and explains the errors of its API."""

import contextlib
import os
from collections.abc import Callable, Iterator, Sequence
from functools import wraps
from typing import TYPE_CHECKING, Final, get_args

import click

from moot.cli.arguments import address_option, json_option
from moot.cli.console import echo
from moot.cli.names import Target, clusters_for, find_agent, resolve_address
from moot.common.credentials import redacted, split_login
from moot.common.errors import ConfigError, MootError
from moot.common.text import printable
from moot.http.client.api import DEFAULT_URL, ApiClient, ApiError, Product, ProxyError, TokenRefused, Unreachable
from moot.http.client.environment import TOKEN_VARIABLES
from moot.http.client.inspection import member_list
from moot.lab.cluster.access import connect
from moot.lab.cluster.discovery import Phase, clusters_in

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

CHANGE_TIMEOUT: Final = 70.0
"""How long a moot agent may take to respond, in seconds. A join's lookup and connection may take 30 s each."""
READ_TIMEOUT: Final = 10.0
"""The same limit for the commands that only look at a pool."""


def client_options(*, changes: bool = False) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Add `--address` and `--json` to a command, which receives `client` (see `connected`) and `as_json`."""

    def decorate(command: Callable[..., None]) -> Callable[..., None]:
        @wraps(command)
        def run(address: str | None, **options: object) -> None:
            with connected(address, changes=changes) as client:
                command(client=client, **options)

        return address_option(json_option(run))

    return decorate


@contextlib.contextmanager
def connected(address: str | None, *, changes: bool = False) -> Iterator[ApiClient]:
    """Create a client for a moot agent. API errors abort the command with a message, and so do other products.

    Set `changes` if the command modifies the pool, so that an automatically chosen address is printed.
    """
    if address is None:
        address, source = find_agent()
        if changes and source:
            _announce(address, source)
    with inspected(address, CHANGE_TIMEOUT) as client:
        if client.product != "moot":
            _refuse_other_program(client.url, usable=("moot",))
            raise click.ClickException(
                f"the agent at {client.url} is real {client.product.title()}. moot only looks at it, with"
                f" `moot members`, `moot why` and `moot ui --address`; use `{client.product}` for the rest"
            )
        yield client


@contextlib.contextmanager
def inspected(address: str | None, timeout: float = READ_TIMEOUT) -> Iterator[ApiClient]:
    """Like `connected`, but the agent may also be real Nomad or Consul. `timeout` is in seconds."""
    if address is None:
        address, source = find_agent()
        note_override(address, source)
    address = resolve_address(address)
    with api_errors("moot"):
        try:
            client = connect(address, timeout)
        except ApiError:
            _refuse_other_program(address, usable=get_args(Product))
            raise
        except ConfigError:  # also a ValueError, but not a usage error
            raise
        except ValueError as error:
            raise click.UsageError(str(error)) from None
    with api_errors(client.product):
        yield client


def note_override(address: str, source: str) -> None:
    """Say which agent a command asks, if the user may expect the one in NOMAD_ADDR. `source` is as in `Target`."""
    if source == "MOOT_ADDR" and os.environ.get("NOMAD_ADDR", address) != address:
        _announce(address, "MOOT_ADDR, which overrides NOMAD_ADDR")


def _announce(address: str, source: str) -> None:
    _, url = split_login(address)
    echo(f"agent: {redacted(url)} ({source})", err=True)


def _refuse_other_program(address: str, usable: Sequence[str]) -> None:
    """Raises ClickException if the address belongs to a local cluster's member whose program is not usable."""
    for name in clusters_for(Target(address)):
        from moot.lab.cluster.client import Cluster  # imported on demand, because it loads msgspec

        with contextlib.suppress(MootError):  # the cluster has just ended
            for agent in Cluster(name).status().members:
                own = (agent.url, agent.http) if agent.url else (agent.rpc,)
                if address.rstrip("/") in own and agent.program not in usable:
                    problem = f"{agent.name} at {own[0]} runs {agent.program}, which lacks the API for this command"
                    advice = "`moot members`, `why`, `join`, `leave` and `force-leave` also work with other programs"
                    raise click.ClickException(printable(f"{problem}; {advice}"))


@contextlib.contextmanager
def api_errors(product: Product) -> Iterator[None]:
    """Report an ApiError in the block with advice. The ApiError remains the `__cause__`."""
    try:
        yield
    except ApiError as error:
        hint = ""
        if isinstance(error, TokenRefused):
            hint = f". Hint: the agent requires an access token that allows this; set {TOKEN_VARIABLES[product][0]}"
        elif error.status == 501 and not isinstance(error, ProxyError):
            hint = ". Hint: this agent is a client, not a member of a pool; ask one of its servers with --address"
        elif isinstance(error, Unreachable) and error.url == DEFAULT_URL and not error.timed_out:
            hint = _stopped_cluster_hint()
        raise click.ClickException(printable(f"{error}{hint}")) from error


def _stopped_cluster_hint() -> str:
    """Without a running cluster, commands ask the default address. The user may mean one that is stopped or dead."""
    from moot.lab.cluster.saved import describe_end  # imported on demand, because it loads msgspec

    with contextlib.suppress(ConfigError):  # the state folder is unusable, as after `su`
        if names := clusters_in(Phase.STOPPED, Phase.DEAD):
            return f" Hint: {describe_end(names[0])}"
    return ""


def complete_member(ctx: click.Context, _param: click.Parameter, incomplete: str) -> list[CompletionItem]:
    """Offer member names for shell completion, if the agent responds within a second."""
    from click.shell_completion import CompletionItem

    with contextlib.suppress(ApiError, ConfigError, ValueError):
        address = resolve_address(ctx.params.get("address") or find_agent()[0])
        members = member_list(connect(address, timeout=1.0)).members
        return [
            CompletionItem(member["Name"], help=member["Status"])
            for member in members
            if member["Name"].startswith(incomplete) and member["Name"].isprintable()
        ]
    return []
