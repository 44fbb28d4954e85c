"""Draw the chart of moot's ratios to Serf from the table in benchmarks.md: `python -m docs.pictures.chart`."""

from pathlib import Path

from matplotlib.figure import Figure

from bench.peer.table import SECTION, parse_number
from bench.sections import saved_rows

CHART = Path(__file__).parents[1] / "images" / "ratios.png"
LABELS = {
    "start: first response, s": "time to start an agent",
    "members: run time of the CLI, 100, ms": "time to list the members with the CLI",
    "idle: memory per agent, 30, MiB": "memory of an idle agent",
    "idle: CPU per agent, 30, % of a core": "CPU of an idle agent",
    "idle: UDP bytes per agent per second": "traffic of an idle agent",
    "ping: encrypted, µs of CPU": "CPU for an encrypted ping",
    "cluster: all respond, 100, s": "time to start 100 agents",
    "join: all agree, lan, 30, s": "time for 30 agents to join",
    "event: reaches all, 100, s": "time for an event to reach 100 agents",
    "leave: all know, lan, 100, s": "time until 100 agents know of a leave",
    "kill: all know, 100, s": "time until 100 agents know of a crash",
    "vanish: first detection, 100, s": "time to detect a host that has vanished",
    "pause: all agree again, lan, 100, s": "time for 100 agents to agree after pauses",
}
"""The chart's label for each row of the table that it shows."""
AHEAD, BEHIND = "#0072b2", "#d55e00"
"""These colours also differ for colour-blind readers."""
TICKS = (0.2, 0.5, 1, 2, 5, 10, 20)


def saved_ratios() -> dict[str, float]:
    """The ratios by label, lowest first. Raises ValueError if the table lacks one, as after a timeout."""
    cells = {title: ratio for title, _moot, _serf, ratio in saved_rows(SECTION)}
    if missing := [title for title in LABELS if not cells.get(title)]:
        raise ValueError(f"the table has no ratio for {missing}; measure these rows again, or change LABELS")
    ratios = {label: parse_number(cells[title]) for title, label in LABELS.items()}
    return dict(sorted(ratios.items(), key=lambda item: item[1]))


def draw(ratios: dict[str, float]) -> Figure:
    """A bar from 1 to each ratio, on a logarithmic scale."""
    figure = Figure(figsize=(8, 4.6), layout="constrained")
    axes = figure.subplots()
    values = list(ratios.values())
    colours = [BEHIND if ratio > 1 else AHEAD for ratio in values]
    bars = axes.barh(list(ratios), [ratio - 1 for ratio in values], left=1, height=0.65, color=colours)
    axes.bar_label(bars, [f"{ratio:.2f}" if ratio < 10 else f"{ratio:.0f}" for ratio in values], padding=4)
    axes.axvline(1, color="black", linewidth=1)
    axes.set_xscale("log")
    axes.set_xticks(TICKS, [f"{tick:g}" for tick in TICKS])
    axes.set_xlim(min(values) / 2, max(values) * 2)
    axes.set_xlabel("moot's median divided by Serf's (logarithmic scale)")
    axes.set_title("← moot is ahead", loc="left", color=AHEAD)
    axes.set_title("moot is behind →", loc="right", color=BEHIND)
    axes.minorticks_off()
    axes.invert_yaxis()
    axes.tick_params(left=False)
    axes.spines[["left", "top", "right"]].set_visible(False)
    return figure


if __name__ == "__main__":
    draw(saved_ratios()).savefig(CHART, dpi=130, metadata={"Software": None})
