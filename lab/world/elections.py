"""Tells the elections of two programs apart, if both report the same value, such as the role `leader`."""

from math import inf

from moot.lab.world.epochs import Epochs
from moot.lab.world.processes import Process, Span
from moot.lab.world.world import World


def electing_separately(world: World, name: str, text: str) -> set[str]:
    """The programs that still run, and that each had a holder of a value just before the first disturbance.

    It is empty unless there are several, like a store and its users, whose leaders say nothing about each other. A
    standby with its own recipe is different: it gets the value only after the first disturbance.
    """
    if len(world.programs_with_value(name, text)) < 2:  # this spares most runs the cost of the epochs
        return set()
    at = Epochs(world, shortest=0.0).at(world.ready_at).ended

    def was_holder(process: Process) -> bool:
        values = process.values_during(name, Span(at, at))
        return at <= process.ended and any(value.text == text for value in values)

    running = {process.program for process in world.latest.values() if process.ended == inf}
    programs = {process.program for process in world.processes if was_holder(process)} & running
    return programs if len(programs) > 1 else set()
