"""`moot cluster`: start a local cluster, inspect it, and shut it down.

Start with `lifecycle`, which has `up` and `down`.
"""

import click

from moot.cli.lab.cluster import commands, inspection, lifecycle

cluster = click.Group(
    "cluster",
    help="""Run real members on this machine, each with its own address: moot, Nomad, Consul, or your own service.

    If there are several clusters, select one with --name or MOOT_CLUSTER. In all commands, `3`, `moot-3` and
    `moot-3.global` mean the same member.
    """,
    commands=[
        lifecycle.up,
        lifecycle.run,
        lifecycle.add,
        lifecycle.stop,
        lifecycle.start,
        lifecycle.down,
        lifecycle.take_over_command,
        inspection.status,
        inspection.views,
        inspection.wait,
        inspection.logs,
        inspection.save,
        inspection.recipe,
        commands.env,
        commands.exec_command,
    ],
)
