"""The list "Where moot is behind", which is derived from the saved tables."""

from collections.abc import Iterator

from bench.networks import table as networks
from bench.peer import table as loopback
from bench.sections import rewrite, saved_rows

SECTION = "behind"


def write_list() -> None:
    text = "\n".join([*_on_loopback(), *_on_networks()]) or "moot was not behind in any measurement."
    rewrite(SECTION, lambda _: text)


def _on_loopback() -> Iterator[str]:
    for title, moot, serf, ratio in saved_rows(loopback.SECTION):
        if not moot:  # not measured
            continue
        ours, theirs = moot.split()[0], serf.split()[0]
        if loopback.parse_number(ours) > loopback.parse_number(theirs):
            yield f"- {title}: {ours}, compared with {theirs}" + (f" ({ratio} times as much)" if ratio else "")


def _on_networks() -> Iterator[str]:
    for case, *_, worse in saved_rows(networks.SECTION):
        if worse not in ("", networks.NOT_MEASURED):
            yield f"- [hostile network](#hostile-networks) {case.partition(':')[0]}: {worse}"
