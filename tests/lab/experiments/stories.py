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


class Story(NamedTuple):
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
    Story("add 1", "agreed, NEW alive"),
    Story("add 2", "agreed"),
    Story("add alone", "pools 2, NEW unlisted"),
    Story("add alone; join NEW 1", "agreed, NEW alive, pools 1"),
    Story("add alone; join 1 NEW", "agreed, NEW alive"),
    Story("add alone; until pools 2; join NEW all", "agreed"),
    Story("add alone; sleep 5; join all NEW", "agreed"),
    Story("add 2 alone; join NEW NEXT", "pools 2"),
    Story("add 2 alone; join NEW NEXT; sleep 5; join NEXT 1", "agreed"),
    Story("add 2 alone; join NEW 1", "pools 2", split_goals="NEW alive"),
    Story("add alone; join NEW 1; until agreed; leave NEW", "agreed, NEW left"),
    Story("add alone; join NEW 1; leave NEW", "agreed, NEW left"),
    Story("add alone; join NEW 1; until agreed; kill 1", "agreed, 1 failed"),
    Story("add alone; join NEW 1; kill 1", "agreed, 1 failed"),
    Story("add alone; join NEW 1; sleep 5; kill NEW", "agreed, NEW failed"),
    Story("add alone; join NEW 1; sleep 5; restart NEW", "agreed"),
    Story("add alone; sleep 5; restart NEW", "pools 2"),
    Story("add alone; sleep 5; kill NEW", "agreed"),
    Story("add alone; sleep 5; leave NEW", "agreed"),
    Story("add alone; join NEW 1; sleep 30; leave NEW", "NEW left"),
    Story("add 1; sleep 30; leave NEW", "NEW left"),
    Story("add alone; join NEW 1; partition HALF; sleep 30; heal", "agreed"),
    Story("add alone; join NEW 1; restart 1", "agreed"),
    Story("add 1; kill 1", "agreed, 1 failed"),
    Story("add 1; leave 1", "agreed, 1 left"),
    Story("add 1; leave NEW", "agreed"),
    Story("join 1 LAST", "agreed"),
    Story("join all 1", "agreed", join=False),
    Story("join 1 all", "agreed, LAST alive", join=False),
    Story("join 2 1", split_goals="2 alive", join=False),
    Story("join all 1; until agreed; leave LAST", "LAST left", join=False),
    Story("sleep 5", "pools 2", islands=True),
    Story("join 1 LAST", "agreed, pools 1, LAST alive", islands=True),
    Story("join LAST 1", "agreed", islands=True),
    Story("join 1 LAST; until agreed; partition HALF; sleep 40; heal", "agreed", islands=True),
    Story("partition HALF; try join 1 LAST; sleep 20; heal", "pools 2", islands=True),
    Story("partition HALF; try join 1 LAST; sleep 20; heal; join 1 LAST", "agreed", islands=True),
    Story("add 1", "pools 2", split_goals="NEW alive", islands=True),
    Story("kill LAST", "pools 2, LAST failed", islands=True, sizes=(3, 5)),
    Story("leave LAST", "pools 2, LAST left", islands=True, sizes=(3, 5)),
    Story("kill LAST; sleep 20; start LAST", "pools 2", split_goals="LAST alive", islands=True, sizes=(3, 5)),
    Story("kill LAST; sleep 20; join 1 HALF", "agreed, LAST failed", islands=True, sizes=(3, 5)),
    Story("leave LAST; sleep 20; join 1 HALF", "agreed, LAST left", islands=True, sizes=(3, 5)),
    Story("restart LAST via 1", split_goals="LAST alive", islands=True),
    Story("kill 1; sleep 20; add alone; try join NEW 1", "pools 2"),
    Story("kill 1; sleep 20; add alone; try join NEW 1; sleep 20; join NEW 2", "agreed, NEW alive"),
    Story("kill 1; add alone; join NEW 1,2", "agreed, NEW alive, 1 failed"),
    Story("kill 1; sleep 20; add alone; try join NEW 1; sleep 20; start 1", "pools 2", split_goals="1 alive"),
    Story("kill 1; sleep 20; add alone; try join NEW 1; sleep 20; start 1; join NEW 1", "agreed"),
    Story("leave 1; sleep 20; add alone; try join NEW 1", "pools 2"),
    Story("pause 1; add alone; try join NEW 1; sleep 20", "pools 2"),
    Story("pause 1; add alone; try join NEW 1; sleep 20; resume 1", split_goals="1 alive"),
    Story("pause 1; add alone; try join NEW 1; sleep 20; resume 1; join NEW 1", "agreed"),
    Story("pause 1; add alone; join NEW 1,2; sleep 20; resume 1", "agreed"),
    Story("add alone; cut 1; try join NEW 1; sleep 20; heal", "pools 2"),
    Story("add alone; cut 1; join NEW 1,2; sleep 20", "1 failed, pools 2", split_goals="NEW alive"),
    Story("add alone; cut 1; join NEW 1,2; sleep 20; heal", "agreed"),
    Story("add alone; cut NEW; try join NEW 1; sleep 20; heal; join NEW 1", "agreed"),
    Story("add alone; cut NEW tcp; try join NEW 1; sleep 20; heal", "pools 2"),
    Story("add alone; cut NEW udp; join NEW 1; sleep 20; heal", "agreed"),
    Story("add alone; loss 10%; join NEW 1; sleep 20; heal", "agreed"),
    Story("add alone; delay 100ms; join NEW 1", "agreed"),
    Story("kill 1; add 1", "agreed, NEW alive, 1 failed"),
    Story("kill 1; sleep 20; add 1; sleep 20; start 1", "agreed, 1 alive"),
    Story("pause 1; add 1", "NEW alive, 1 failed"),
    Story("pause 1; add 1; sleep 20; resume 1", "agreed"),
    Story("cut 1; sleep 20; add 1", "pools 2", split_goals="NEW alive"),
    Story("cut 1; sleep 20; add 1; sleep 20; heal", "agreed, NEW alive"),
    Story("partition HALF; sleep 20; add 1", "pools 2", split_goals="NEW alive"),
    Story("partition HALF; sleep 20; add 1; sleep 20; heal", "agreed"),
    Story("partition HALF; sleep 20; add alone; join NEW 1", "pools 2", split_goals="NEW alive"),
    Story("partition HALF; sleep 20; add alone; join NEW 1; sleep 20; heal", "agreed"),
    Story("partition HALF; sleep 20; add alone; try join NEW LAST; sleep 20; heal", "pools 2"),
    Story("partition HALF; sleep 40; try join 1 LAST; sleep 20; heal", "agreed"),
    Story("partition HALF; sleep 40; heal; join 1 LAST", "agreed"),
    Story("leave LAST", "agreed, LAST left"),
    Story("leave 1", "agreed, 1 left"),
    Story("leave HALF", "agreed, HALF left"),
    Story("leave all; sleep 10; start all", "agreed"),
    Story("leave LAST; start LAST", "agreed, LAST alive"),
    Story("leave LAST; until LAST left; start LAST", "agreed, LAST alive"),
    Story("leave 1; sleep 20; start 1", "agreed, 1 alive"),
    Story("leave LAST; sleep 20; start LAST fresh", "agreed"),
    Story("leave LAST; sleep 20; start LAST via 1", "agreed"),
    Story("leave LAST; sleep 20; start LAST; join LAST 1", "agreed"),
    Story("leave LAST; sleep 20; move LAST", "agreed, LAST alive"),
    Story("leave LAST; sleep 20; start LAST; sleep 20; kill LAST", "LAST failed"),
    Story("leave LAST; sleep 20; start LAST; sleep 20; leave LAST", "LAST left"),
    Story("leave LAST; sleep 20; add 1", "agreed, LAST left"),
    Story("leave LAST; sleep 20; start LAST", "agreed", snapshots=True),
    Story("kill LAST; until LAST failed; force-leave LAST; until LAST left; start LAST", "agreed, LAST alive"),
    Story("kill LAST; until LAST failed; prune LAST; until LAST unlisted; start LAST", "agreed, LAST alive"),
    Story("kill LAST; sleep 20; force-leave LAST; sleep 20; move LAST", "agreed"),
    Story("kill LAST; sleep 20; force-leave LAST; sleep 20; start LAST", "agreed", snapshots=True),
    Story("kill LAST; sleep 20; prune LAST; sleep 20; start LAST", "agreed", snapshots=True),
    Story("cut LAST; sleep 30; force-leave LAST by 1; sleep 20; heal; join LAST 1", "agreed"),
    Story("cut LAST; sleep 30; force-leave LAST by 1; sleep 20; heal; join 1 LAST", "agreed"),
    Story("cut LAST; sleep 30; prune LAST by 1; sleep 20; heal; join LAST 1", "agreed"),
    Story("pause LAST; sleep 30; prune LAST by 1; sleep 20; resume LAST; join 1 LAST", "agreed"),
    Story("restart LAST", "agreed, LAST alive"),
    Story("restart 1", "agreed"),
    Story("restart LAST fresh", "agreed"),
    Story("restart all", "agreed"),
    Story("restart 1; until agreed; restart 2", "agreed"),
    Story("restart 1; restart 2", "agreed"),
    Story("move LAST", "agreed, LAST alive"),
    Story("move LAST fresh", "agreed"),
    Story("move all", "agreed"),
    Story("kill LAST; sleep 20; move LAST", "agreed"),
    Story("kill 1; sleep 20; restart 2", "agreed, 1 failed", sizes=(3, 5)),
    Story("kill 1; sleep 20; restart LAST via 1", "agreed", sizes=(3, 5)),
    Story("cut LAST; sleep 20; restart LAST; sleep 20; heal", "agreed"),
    Story("restart LAST", "agreed", snapshots=True),
    Story("restart LAST fresh", "agreed", snapshots=True),
    Story("restart all", "agreed", snapshots=True),
    Story("move LAST", "agreed", snapshots=True),
    Story("kill all; sleep 10; start 1; sleep 10; start all", "agreed", snapshots=True),
    Story("kill all; sleep 10; start all", "agreed"),
    Story("kill all; sleep 10; start 1; sleep 10; start all", "agreed"),
    Story("kill LAST", "agreed, LAST failed, pools 1"),
    Story("kill HALF", "agreed, HALF failed"),
    Story("kill LAST; start LAST", "agreed"),
    Story("kill LAST; until LAST failed; start LAST", "agreed, LAST alive"),
    Story("kill LAST; sleep 60; start LAST", "agreed"),
    Story("pause LAST", "agreed, LAST failed"),
    Story("pause LAST; sleep 1; resume LAST", "agreed"),
    Story("pause LAST; until LAST failed; resume LAST", "agreed, LAST alive"),
    Story("pause LAST; sleep 60; resume LAST", "agreed"),
    Story("pause all; sleep 20; resume all", "agreed"),
    Story("cut LAST", "LAST failed, pools 2"),
    Story("cut LAST; sleep 20", "LAST failed"),
    Story("cut LAST; until LAST failed; heal", "agreed, LAST alive"),
    Story("cut LAST; sleep 60; heal", "agreed, LAST alive"),
    Story("reject LAST; sleep 60; heal", "agreed"),
    Story("cut all; sleep 60; heal", "agreed"),
    Story("cut LAST>all", "LAST failed"),
    Story("cut all>LAST", "LAST failed"),
    Story("cut 1>LAST; sleep 30; heal", "agreed"),
    Story("cut 1<>LAST; sleep 30"),
    Story("cut LAST udp; sleep 30", "agreed"),
    Story("partition HALF", "pools 2", split_goals="HALF failed, LAST failed"),
    Story("partition HALF; sleep 20", "pools 2"),
    Story("partition HALF; until pools 2; heal", "agreed, pools 1, all alive"),
    Story("partition HALF; sleep 60; heal", "agreed"),
    Story("partition HALF; sleep 60; clear", "agreed"),
    Story("partition HALF; sleep 30; kill LAST", "LAST failed, pools 2", sizes=(3, 5)),
    Story("partition HALF; sleep 30; leave LAST", "pools 2", split_goals="LAST left", sizes=(3, 5)),
    Story(
        "partition HALF; sleep 30; kill LAST; sleep 20; start LAST", "pools 2", split_goals="LAST alive", sizes=(3, 5)
    ),
    Story("partition HALF; sleep 30; leave LAST; sleep 20; heal", "agreed, LAST left", sizes=(3, 5)),
    Story("cut LAST; sleep 30; leave LAST; sleep 20; heal", "agreed"),
    Story("cut LAST; sleep 10; restart LAST; sleep 10; prune LAST by 1", "LAST unlisted", sizes=(3, 5)),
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
    Story(f"{loss}; sleep 20; {meanwhile}{removal}{ending}", sizes=(4, 5))
    for loss, meanwhile, removal in product(LOSSES, MEANWHILE, REMOVALS)
    for ending in ("", f"; until {REMOVALS[removal]}", f"; sleep 20; look; {LOSSES[loss]}")
]

STORIES = [*JOINS_AND_FAULTS, *LOSSES_AND_REMOVALS]
