"""Runs generated cases on pools of moot and real Serf agents: `python -m bench.mixed_pools --out DIR`.

The simulator has no Serf agents, so it cannot show whether a deviation of moot harms them. Serf also fails some cases
by itself. So the shortest case of each kind of failure is repeated, on its mixed pool and on Serf alone.
"""

import argparse
from collections import Counter, defaultdict
from collections.abc import Sequence
from pathlib import Path
from random import Random

from msgspec.structs import replace

from moot.lab.checks.results import Result, Trial
from moot.lab.language.scenario import Scenario
from moot.lab.runs import scenario_file
from moot.lab.runs.real import RunOptions, run_on_agents
from moot.lab.search.cases import examine, generate
from moot.lab.search.failures import failures_of


def mixed(case: Scenario, seed: int) -> Scenario:
    """A case for Serf, in which some members run moot instead. Each program gets at least one."""
    rng = Random(seed)
    (group,) = case.cluster.groups
    programs = ["moot", "serf", *rng.choices(["moot", "serf"], k=group.size - 2)]
    rng.shuffle(programs)
    groups = tuple(replace(group, size=1, program=program) for program in programs)
    return replace(case, name=f"{case.name}-mixed", cluster=replace(case.cluster, groups=groups))


def run(trials: Sequence[Trial], jobs: int, folder: Path) -> list[Result]:
    """Keeps the logs in `folder`, and also the scenario and the history of each run that did not pass."""
    results = list(run_on_agents(trials, jobs, lambda line: None, RunOptions(report=folder, keeps_failed=False)))
    for number, result in enumerate(results):
        if not result.as_expected:
            name = result.scenario.name
            (folder / f"{name}.toml").write_text(scenario_file.dump(result.scenario))
            (folder / f"{name}-{number}.jsonl").write_text("".join(f"{line}\n" for line in result.history.dump()))
    outcomes = Counter(result.outcome.value for result in results)
    print(f"{folder}: {', '.join(f'{count} {name}' for name, count in outcomes.items())}", flush=True)
    return results


def kinds_of(result: Result) -> set[str]:
    return {failure.name for failure in failures_of(result)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--out", type=Path, required=True, help="the folder for logs, and for the failed cases")
    parser.add_argument("--seed", type=int, default=1, help="the seed of the first case")
    parser.add_argument("--cases", type=int, default=60)
    parser.add_argument("--repeats", type=int, default=5)
    parser.add_argument("--jobs", type=int, default=16, help="how many clusters run at a time")
    options = parser.parse_args()

    target = replace(examine("serf"), has_short_cases=False)
    cases = {seed: generate(target, seed) for seed in range(options.seed, options.seed + options.cases)}
    trials = [Trial(mixed(case, seed), seed) for seed, case in cases.items()]
    seeds_by_kind: defaultdict[str, list[int]] = defaultdict(list)
    for seed, result in zip(cases, run(trials, options.jobs, options.out / "cases"), strict=True):
        for kind in kinds_of(result):
            seeds_by_kind[kind].append(seed)
            print(f"case {seed}: {kind}", flush=True)

    shortest = {kind: min(seeds, key=lambda seed: cases[seed].least_seconds) for kind, seeds in seeds_by_kind.items()}
    pairs = {seed: (mixed(cases[seed], seed), cases[seed]) for seed in shortest.values()}
    trials = [Trial(case, seed) for seed, pair in pairs.items() for case in pair] * options.repeats
    repeats = run(trials, options.jobs, options.out / "repeats")
    for kind, seed in shortest.items():
        print(kind)
        for case in pairs[seed]:
            found = [kinds_of(result) for result in repeats if result.scenario.name == case.name]
            same, failed = sum(kind in kinds for kinds in found), sum(map(bool, found))
            print(f"  {case.name}: {failed} of {len(found)} runs failed, {same} in this way")


if __name__ == "__main__":
    main()
