"""Ordinary experiments with joins, removals and faults. Another one takes one line.

A step is an operation, `try OPERATION` if that may fail, `sleep SECONDS`, or `until GOAL`. The step `look` notes the
views, because the later steps can hide a removal that did nothing. These words stand for members:

| word      | of five | meaning                                  |
| --------- | ------- | ---------------------------------------- |
| LAST      | 5       | the last initial member                  |
| NEW, NEXT | 6, 7    | the members that `add` starts            |
| HALF      | 4-5     | the upper half, but two members of three |
"""

from itertools import product
from typing import NamedTuple


class Experiment(NamedTuple):
    """The steps, separated by `;`, are played once as they are, and once for each goal, with a last wait for it."""

    steps: str
    goals: str = ""
    """The goals that correct agents reach in the end, separated by `,`."""
    split_goals: str = ""
    """Further goals, which may time out because the members are apart. The run must then suggest `pools N`."""
    sizes: tuple[int, ...] = (2, 3, 5)
    join: bool = True
    islands: bool = False
    """Whether HALF starts as a pool of its own."""
    snapshots: bool = False


def with_members(text: str, size: int) -> str:
    half = {2: "2", 3: "2-3"}.get(size, f"{(size + 1) // 2 + 1}-{size}")
    for word, members in {"LAST": size, "NEW": size + 1, "NEXT": size + 2, "HALF": half}.items():
        text = text.replace(word, str(members))
    return text


JOINS_AND_FAULTS = [
    Experiment("add 1", "agreed, NEW alive"),
    Experiment("add 2", "agreed"),
    Experiment("add alone", "pools 2, NEW unlisted"),
    Experiment("add alone; join NEW 1", "agreed, NEW alive, pools 1"),
    Experiment("add alone; join 1 NEW", "agreed, NEW alive"),
    Experiment("add alone; until pools 2; join NEW all", "agreed"),
    Experiment("add alone; sleep 5; join all NEW", "agreed"),
    Experiment("add 2 alone; join NEW NEXT", "pools 2"),
    Experiment("add 2 alone; join NEW NEXT; sleep 5; join NEXT 1", "agreed"),
    Experiment("add 2 alone; join NEW 1", "pools 2", split_goals="NEW alive"),
    Experiment("add alone; join NEW 1; until agreed; leave NEW", "agreed, NEW left"),
    Experiment("add alone; join NEW 1; leave NEW", "agreed, NEW left"),
    Experiment("add alone; join NEW 1; until agreed; kill 1", "agreed, 1 failed"),
    Experiment("add alone; join NEW 1; kill 1", "agreed, 1 failed"),
    Experiment("add alone; join NEW 1; sleep 5; kill NEW", "agreed, NEW failed"),
    Experiment("add alone; join NEW 1; sleep 5; restart NEW", "agreed"),
    Experiment("add alone; sleep 5; restart NEW", "pools 2"),
    Experiment("add alone; sleep 5; kill NEW", "agreed"),
    Experiment("add alone; sleep 5; leave NEW", "agreed"),
    Experiment("add alone; join NEW 1; sleep 30; leave NEW", "NEW left"),
    Experiment("add 1; sleep 30; leave NEW", "NEW left"),
    Experiment("add alone; join NEW 1; partition HALF; sleep 30; heal", "agreed"),
    Experiment("add alone; join NEW 1; restart 1", "agreed"),
    Experiment("add 1; kill 1", "agreed, 1 failed"),
    Experiment("add 1; leave 1", "agreed, 1 left"),
    Experiment("add 1; leave NEW", "agreed"),
    Experiment("join 1 LAST", "agreed"),
    Experiment("join all 1", "agreed", join=False),
    Experiment("join 1 all", "agreed, LAST alive", join=False),
    Experiment("join 2 1", split_goals="2 alive", join=False),
    Experiment("join all 1; until agreed; leave LAST", "LAST left", join=False),
    Experiment("sleep 5", "pools 2", islands=True),
    Experiment("join 1 LAST", "agreed, pools 1, LAST alive", islands=True),
    Experiment("join LAST 1", "agreed", islands=True),
    Experiment("join 1 LAST; until agreed; partition HALF; sleep 40; heal", "agreed", islands=True),
    Experiment("partition HALF; try join 1 LAST; sleep 20; heal", "pools 2", islands=True),
    Experiment("partition HALF; try join 1 LAST; sleep 20; heal; join 1 LAST", "agreed", islands=True),
    Experiment("add 1", "pools 2", split_goals="NEW alive", islands=True),
    Experiment("kill LAST", "pools 2, LAST failed", islands=True, sizes=(3, 5)),
    Experiment("leave LAST", "pools 2, LAST left", islands=True, sizes=(3, 5)),
    Experiment("kill LAST; sleep 20; start LAST", "pools 2", split_goals="LAST alive", islands=True, sizes=(3, 5)),
    Experiment("kill LAST; sleep 20; join 1 HALF", "agreed, LAST failed", islands=True, sizes=(3, 5)),
    Experiment("leave LAST; sleep 20; join 1 HALF", "agreed, LAST left", islands=True, sizes=(3, 5)),
    Experiment("restart LAST via 1", split_goals="LAST alive", islands=True),
    Experiment("kill 1; sleep 20; add alone; try join NEW 1", "pools 2"),
    Experiment("kill 1; sleep 20; add alone; try join NEW 1; sleep 20; join NEW 2", "agreed, NEW alive"),
    Experiment("kill 1; add alone; join NEW 1,2", "agreed, NEW alive, 1 failed"),
    Experiment("kill 1; sleep 20; add alone; try join NEW 1; sleep 20; start 1", "pools 2", split_goals="1 alive"),
    Experiment("kill 1; sleep 20; add alone; try join NEW 1; sleep 20; start 1; join NEW 1", "agreed"),
    Experiment("leave 1; sleep 20; add alone; try join NEW 1", "pools 2"),
    Experiment("pause 1; add alone; try join NEW 1; sleep 20", "pools 2"),
    Experiment("pause 1; add alone; try join NEW 1; sleep 20; resume 1", split_goals="1 alive"),
    Experiment("pause 1; add alone; try join NEW 1; sleep 20; resume 1; join NEW 1", "agreed"),
    Experiment("pause 1; add alone; join NEW 1,2; sleep 20; resume 1", "agreed"),
    Experiment("add alone; cut 1; try join NEW 1; sleep 20; heal", "pools 2"),
    Experiment("add alone; cut 1; join NEW 1,2; sleep 20", "1 failed, pools 2", split_goals="NEW alive"),
    Experiment("add alone; cut 1; join NEW 1,2; sleep 20; heal", "agreed"),
    Experiment("add alone; cut NEW; try join NEW 1; sleep 20; heal; join NEW 1", "agreed"),
    Experiment("add alone; cut NEW tcp; try join NEW 1; sleep 20; heal", "pools 2"),
    Experiment("add alone; cut NEW udp; join NEW 1; sleep 20; heal", "agreed"),
    Experiment("add alone; loss 10%; join NEW 1; sleep 20; heal", "agreed"),
    Experiment("add alone; delay 100ms; join NEW 1", "agreed"),
    Experiment("kill 1; add 1", "agreed, NEW alive, 1 failed"),
    Experiment("kill 1; sleep 20; add 1; sleep 20; start 1", "agreed, 1 alive"),
    Experiment("pause 1; add 1", "NEW alive, 1 failed"),
    Experiment("pause 1; add 1; sleep 20; resume 1", "agreed"),
    Experiment("cut 1; sleep 20; add 1", "pools 2", split_goals="NEW alive"),
    Experiment("cut 1; sleep 20; add 1; sleep 20; heal", "agreed, NEW alive"),
    Experiment("partition HALF; sleep 20; add 1", "pools 2", split_goals="NEW alive"),
    Experiment("partition HALF; sleep 20; add 1; sleep 20; heal", "agreed"),
    Experiment("partition HALF; sleep 20; add alone; join NEW 1", "pools 2", split_goals="NEW alive"),
    Experiment("partition HALF; sleep 20; add alone; join NEW 1; sleep 20; heal", "agreed"),
    Experiment("partition HALF; sleep 20; add alone; try join NEW LAST; sleep 20; heal", "pools 2"),
    Experiment("partition HALF; sleep 40; try join 1 LAST; sleep 20; heal", "agreed"),
    Experiment("partition HALF; sleep 40; heal; join 1 LAST", "agreed"),
    Experiment("leave LAST", "agreed, LAST left"),
    Experiment("leave 1", "agreed, 1 left"),
    Experiment("leave HALF", "agreed, HALF left"),
    Experiment("leave all; sleep 10; start all", "agreed"),
    Experiment("leave LAST; start LAST", "agreed, LAST alive"),
    Experiment("leave LAST; move LAST", "agreed, LAST alive"),
    Experiment("leave LAST; until LAST left; start LAST", "agreed, LAST alive"),
    Experiment("leave 1; sleep 20; start 1", "agreed, 1 alive"),
    Experiment("leave LAST; sleep 20; start LAST fresh", "agreed"),
    Experiment("leave LAST; sleep 20; start LAST via 1", "agreed"),
    Experiment("leave LAST; sleep 20; start LAST; join LAST 1", "agreed"),
    Experiment("leave LAST; sleep 20; move LAST", "agreed, LAST alive"),
    Experiment("leave LAST; sleep 20; start LAST; sleep 20; kill LAST", "LAST failed"),
    Experiment("leave LAST; sleep 20; start LAST; sleep 20; leave LAST", "LAST left"),
    Experiment("leave LAST; sleep 20; add 1", "agreed, LAST left"),
    Experiment("leave LAST; sleep 20; start LAST", "agreed", snapshots=True),
    Experiment("kill LAST; until LAST failed; force-leave LAST; until LAST left; start LAST", "agreed, LAST alive"),
    Experiment(
        "kill LAST; until LAST failed; prune LAST; until LAST unlisted; start LAST",
        "agreed, LAST alive",
        sizes=(3, 5),
    ),
    # with two simulated members, that wait takes no time, so the prune would not be judged
    Experiment("kill LAST; until LAST failed; prune LAST; sleep 1; start LAST", "agreed, LAST alive", sizes=(2,)),
    Experiment("kill LAST; sleep 20; force-leave LAST; sleep 20; move LAST", "agreed"),
    Experiment("kill LAST; sleep 20; force-leave LAST; sleep 20; start LAST", "agreed", snapshots=True),
    Experiment("kill LAST; sleep 20; prune LAST; sleep 20; start LAST", "agreed", snapshots=True),
    Experiment("cut LAST; sleep 30; force-leave LAST by 1; sleep 20; heal; join LAST 1", "agreed"),
    Experiment("cut LAST; sleep 30; force-leave LAST by 1; sleep 20; heal; join 1 LAST", "agreed"),
    Experiment("cut LAST; sleep 30; prune LAST by 1; sleep 20; heal; join LAST 1", "agreed"),
    Experiment("pause LAST; sleep 30; prune LAST by 1; sleep 20; resume LAST; join 1 LAST", "agreed"),
    Experiment("restart LAST", "agreed, LAST alive"),
    Experiment("restart 1", "agreed"),
    Experiment("restart LAST fresh", "agreed"),
    Experiment("restart all", "agreed"),
    Experiment("restart 1; until agreed; restart 2", "agreed"),
    Experiment("restart 1; restart 2", "agreed"),
    Experiment("move LAST", "agreed, LAST alive"),
    Experiment("move LAST fresh", "agreed"),
    Experiment("move all", "agreed"),
    Experiment("kill LAST; sleep 20; move LAST", "agreed"),
    Experiment("kill 1; sleep 20; restart 2", "agreed, 1 failed", sizes=(3, 5)),
    Experiment("kill 1; sleep 20; restart LAST via 1", "agreed", sizes=(3, 5)),
    Experiment("cut LAST; sleep 20; restart LAST; sleep 20; heal", "agreed"),
    Experiment("restart LAST", "agreed", snapshots=True),
    Experiment("restart LAST fresh", "agreed", snapshots=True),
    Experiment("restart all", "agreed", snapshots=True),
    Experiment("move LAST", "agreed", snapshots=True),
    Experiment("kill all; sleep 10; start 1; sleep 10; start all", "agreed", snapshots=True),
    Experiment("kill all; sleep 10; start all", "agreed"),
    Experiment("kill all; sleep 10; start 1; sleep 10; start all", "agreed"),
    Experiment("kill LAST", "agreed, LAST failed, pools 1"),
    Experiment("kill HALF", "agreed, HALF failed"),
    Experiment("kill LAST; start LAST", "agreed"),
    Experiment("kill LAST; until LAST failed; start LAST", "agreed, LAST alive"),
    Experiment("kill LAST; sleep 60; start LAST", "agreed"),
    Experiment("pause LAST", "agreed, LAST failed"),
    Experiment("pause LAST; sleep 1; resume LAST", "agreed"),
    Experiment("pause LAST; until LAST failed; resume LAST", "agreed, LAST alive"),
    Experiment("pause LAST; sleep 60; resume LAST", "agreed"),
    Experiment("pause all; sleep 20; resume all", "agreed"),
    Experiment("cut LAST", "LAST failed, pools 2"),
    Experiment("cut LAST; sleep 20", "LAST failed"),
    Experiment("cut LAST; until LAST failed; heal", "agreed, LAST alive"),
    Experiment("cut LAST; sleep 60; heal", "agreed, LAST alive"),
    Experiment("reject LAST; until LAST failed; heal", "agreed, LAST alive"),
    Experiment("sleep 200; reject LAST; until LAST failed; heal", "agreed"),
    Experiment("reject LAST; until LAST failed; prune LAST by 1; sleep 0.3; heal; join LAST 1", "agreed"),
    Experiment("reject LAST; sleep 60; heal", "agreed"),
    Experiment("cut LAST; sleep 10; kill 2; sleep 30; heal", "agreed", sizes=(3, 5)),
    Experiment("cut all; sleep 60; heal", "agreed"),
    Experiment("cut LAST>all", "LAST failed"),
    Experiment("cut all>LAST", "LAST failed"),
    Experiment("cut 1>LAST; sleep 30; heal", "agreed"),
    Experiment("cut 1<>LAST; sleep 30"),
    Experiment("cut LAST udp; sleep 30", "agreed"),
    Experiment("partition HALF", "pools 2", split_goals="HALF failed, LAST failed"),
    Experiment("partition HALF; sleep 20", "pools 2"),
    Experiment("partition HALF; until pools 2; heal", "agreed, pools 1, all alive"),
    Experiment("partition HALF; sleep 60; heal", "agreed"),
    Experiment("partition HALF; sleep 60; clear", "agreed"),
    Experiment("partition HALF; sleep 30; kill LAST", "LAST failed, pools 2", sizes=(3, 5)),
    Experiment("partition HALF; sleep 30; leave LAST", "pools 2", split_goals="LAST left", sizes=(3, 5)),
    Experiment(
        "partition HALF; sleep 30; kill LAST; sleep 20; start LAST", "pools 2", split_goals="LAST alive", sizes=(3, 5)
    ),
    Experiment("partition HALF; sleep 30; leave LAST; sleep 20; heal", "agreed, LAST left", sizes=(3, 5)),
    Experiment("cut LAST; sleep 30; leave LAST; sleep 20; heal", "agreed"),
    Experiment("cut LAST; sleep 10; restart LAST; sleep 10; prune LAST by 1", "LAST unlisted", sizes=(3, 5)),
]

LOSSES = {
    "kill LAST": "start LAST",
    "leave LAST": "start LAST",
    "pause LAST": "resume LAST",
    "cut LAST": "heal",
    "partition HALF": "heal",
}
"""Each way to lose a member, and the operation that brings it back."""
MEANWHILE = ("", "add 1; sleep 3; ", "restart 2; sleep 3; ")
REMOVALS = {"force-leave LAST by 1": "LAST left", "prune LAST by 1": "LAST unlisted"}
"""Each way to remove a member, and the goal that shows its effect."""

LOSSES_AND_REMOVALS = [
    Experiment(f"{loss}; sleep 20; {meanwhile}{removal}{ending}", sizes=(4, 5))
    for loss, meanwhile, removal in product(LOSSES, MEANWHILE, REMOVALS)
    for ending in ("", f"; until {REMOVALS[removal]}", f"; sleep 20; look; {LOSSES[loss]}")
]

AFTER_IDLE_TIME = [
    each._replace(steps=f"sleep 15; {each.steps}", sizes=(5,)) for each in JOINS_AND_FAULTS if ";" not in each.steps
]
"""The experiments with one step, after enough time for `traffic-settles` to measure the idle rate."""

EXPERIMENTS = [*JOINS_AND_FAULTS, *LOSSES_AND_REMOVALS, *AFTER_IDLE_TIME]
