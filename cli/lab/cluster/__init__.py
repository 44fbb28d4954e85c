"""`moot cluster`: start a local cluster, inspect it, and shut it down.

Start with `lifecycle`, which has `up` and `down`.
"""

import click

from moot.cli.lab.cluster import commands, inspection, lifecycle


class _UnsortedGroup(click.Group):
    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(self.commands)


cluster = _UnsortedGroup(
    "cluster",
    help="""Run real members on this machine, each with its own address: moot, Nomad, Consul, or your own service.

    If there are several clusters, select one with --name or MOOT_CLUSTER. In all commands, `3`, `moot-3` and
    `moot-3.global` mean the same member.
    """,
    commands=[
        lifecycle.up,
        inspection.status,
        inspection.views,
        inspection.wait,
        inspection.logs,
        lifecycle.add,
        lifecycle.down,
        lifecycle.stop,
        lifecycle.start,
        inspection.save,
        lifecycle.run,
        commands.env,
        commands.exec_command,
        inspection.recipe,
        lifecycle.take_over_command,
    ],
)
