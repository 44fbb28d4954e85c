"""Scenario files. A valid scenario is also written and read again, and a short version of it is simulated."""

import re
from pathlib import Path
from random import Random

from msgspec.structs import replace

from moot.common.errors import ConfigError
from moot.lab.history import history
from moot.lab.language.operations import Add
from moot.lab.language.scenario import AnyStep, RandomFaults, Scenario, Step, Wait
from moot.lab.runs import library, scenario_file, simulated
from moot.lab.runs.library import SCENARIOS
from tests.fuzz import inputs, mutations
from tests.fuzz.commands import run_command
from tests.fuzz.sandbox import sandbox
from tests.test_docs import CLUSTER, blocks, spans

FILE = "fuzzed.toml"
LONG_DESCRIPTION = re.compile('""".*?"""', re.DOTALL)
"""Seeds omit it, because mutations of prose find nothing."""
OPERATIONS = [
    [span.replace("'", "") for span in spans(cell)]
    for cell in re.findall(r"^\| `(?!random).*?\|", CLUSTER.read_text(), re.MULTILINE)
]
"""The examples in each row of the documented table of operations."""
SIZE_MAX, STEPS_MAX = 8, 6
STEP_TIME, FAULT_TIME = 0.2, 1.0
"""The longest delay and the longest fault in a shortened scenario, in seconds. Faults overlap the next steps."""


def check(data: bytes) -> None:
    _, (content, *_) = inputs.split(data, [FILE])
    with sandbox(Path(str(SCENARIOS))) as folder:
        (folder / FILE).write_bytes(content)
        checked = run_command("lab", "validate", FILE, "--sim")
        if checked.returncode != 0:
            assert FILE in checked.stderr, f"the error does not name the file: {checked.stderr}"
        try:
            loaded = library.scenario(FILE)
        except ConfigError:
            return
        run_command("lab", "show", FILE)
    text = scenario_file.dump(loaded)
    assert scenario_file.dump(scenario_file.load(text)) == text, "the scenario changes when it is saved"
    if checked.returncode == 0 and _is_cheap(loaded):
        recorded = simulated.run(shortened(loaded)).history
        history.load(recorded.dump())


def _is_cheap(loaded: Scenario) -> bool:
    """Whether the pool is small, and no setting asks for millions of timers or for days of waiting."""
    numbers = [value for value in loaded.cluster.settings.values() if not isinstance(value, str)]
    operations = [operation for step in loaded.steps if isinstance(step, Step) for operation in step.do]
    size = loaded.cluster.size + sum(operation.count for operation in operations if isinstance(operation, Add))
    return size <= SIZE_MAX and all(number == 0 or 0.05 <= number <= 100 for number in numbers)


def shortened(loaded: Scenario) -> Scenario:
    """The first steps of a scenario, in quick succession."""
    return replace(loaded, settle=STEP_TIME, steps=tuple(map(_shortened_step, loaded.steps[:STEPS_MAX])))


def _shortened_step(step: AnyStep) -> AnyStep:
    step = step.with_delay(min(step.delay, STEP_TIME))
    if isinstance(step, Wait):
        return replace(step, within=STEP_TIME if step.within is None else min(step.within, STEP_TIME))
    if isinstance(step, RandomFaults):
        return replace(step, lasts=min(step.lasts, FAULT_TIME), every=STEP_TIME)
    return replace(step, lasts=step.lasts and min(step.lasts, FAULT_TIME))


def seeds() -> list[bytes]:
    texts = [library.text(name) for name in library.names()] + [text for _, _, text in blocks("toml")]
    texts += [f'name = "operations"\n[cluster]\nkeys = ["first"]\n{_steps(row)}' for row in OPERATIONS]
    return [inputs.join(0, LONG_DESCRIPTION.sub('"A description."', text).encode()) for text in texts]


def prepend_steps(data: bytes, other: bytes, rng: Random) -> bytes:
    """Begin with two operations. Some bugs need a certain pair, such as a pause and a leave."""
    steps = _steps(rng.choices([operation for row in OPERATIONS for operation in row], k=2))
    return data.replace(b"[[step]]", f"{steps}[[step]]".encode(), 1)


def _steps(operations: list[str]) -> str:
    return "".join(f'[[step]]\nafter = "1s"\ndo = "{operation}"\nfor = "1s"\n' for operation in operations)


MUTATIONS = (mutations.replace_text_value, mutations.replace_word, mutations.splice_lines, prepend_steps)
