"""Reads the members from a real serf agent, which has no HTTP API."""

import os

import click

from moot.common.errors import MootError
from moot.common.text import natural
from moot.http.client.inspection import MemberList
from moot.http.client.nomad import Member
from moot.lab.cluster.access import cluster_token


def serf_members(address: str, unreachable: str) -> MemberList:
    """Ask the agent at an RPC address. Raises ClickException, with the text `unreachable` if none is there."""
    from moot.agent.serf_rpc.client import RpcClient, RpcError

    key = cluster_token(address) or os.environ.get("SERF_RPC_AUTH", "")
    try:
        with RpcClient(address, key, timeout=5.0) as serf:
            name = serf.stats()["agent"]["name"]
            members = serf.members()
    except RpcError as refusal:
        raise click.ClickException(f"{address}: {refusal}; set SERF_RPC_AUTH to the agent's RPC key") from None
    except OSError, MootError, ValueError:
        raise click.ClickException(unreachable) from None
    rows = [
        Member(
            Name=member.name,
            Addr=member.address.host,
            Port=member.address.port,
            Status=member.status,
            Tags=dict(member.tags),
        )
        for member in members
    ]
    return MemberList(name, "", "", sorted(rows, key=lambda row: natural(row["Name"])))
