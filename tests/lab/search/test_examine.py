"""A search adapts to a user's recipe."""

from pathlib import Path

import pytest

from moot.common.errors import ConfigError
from moot.lab.language.errors import Unsupported
from moot.lab.runs import library
from moot.lab.search.cases import Target, examine, generate
from tests.cli.commands import moot

pytestmark = [pytest.mark.slow, pytest.mark.live, pytest.mark.usefixtures("user_namespaces", "own_state_folder")]
CHECKS = Path(__file__).parents[3] / "examples" / "leader" / "checks.py"
COMMAND = """command = ["sh", "-c", "sleep 60", "$peer"]
ports = { gossip = 7000, http = 8000 }
"""
MEMBERS = 'members = { http = "GET /" }'
ROLE = 'values.role = { http = "GET /" }'
OWN_CHECK = f'expect = [{{ check = "{CHECKS}:one_leader" }}]'


def recipe(folder: Path, *lines: str) -> str:
    file = folder / "service.toml"
    file.write_text(COMMAND + "\n".join(lines))
    return str(file)


def examined(folder: Path, *lines: str) -> Target:
    return examine(recipe(folder, *lines))


def test_a_recipe_needs_a_member_list_a_leader_or_a_check_of_values(tmp_path: Path) -> None:
    assert "partition" in examined(tmp_path, ROLE, OWN_CHECK).kinds
    with pytest.raises(Unsupported, match="nothing to check"):
        examined(tmp_path, ROLE, 'expect = [{ check = "at-most", off = true }]')


def test_a_misspelt_check_is_refused_before_any_run(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="one_loader"):
        examined(tmp_path, ROLE, OWN_CHECK.replace("one_leader", "one_loader"))


def test_with_an_own_check_a_clone_is_drawn_only_on_request(tmp_path: Path) -> None:
    target = examined(tmp_path, MEMBERS, ROLE, OWN_CHECK)
    assert "clone" not in target.kinds
    assert target.limited_to(["clone", "kill"]).kinds == ("kill", "clone")
    target = examined(tmp_path, MEMBERS, ROLE, 'expect = [{ check = "at-most" }]')
    assert "clone" in target.kinds


def test_a_low_time_factor_replaces_the_short_cases(tmp_path: Path) -> None:
    assert examined(tmp_path, MEMBERS).has_short_cases
    assert not examined(tmp_path, MEMBERS, "time_factor = 0.2").has_short_cases


def test_a_search_mentions_unchecked_values_at_its_start_and_its_end(tmp_path: Path) -> None:
    program = recipe(tmp_path, MEMBERS, ROLE, ROLE.replace("role", "leader"))
    done = moot("lab", "explore", f"--program={program}", "--for=1ms", f"--out={tmp_path}")
    for output in (done.stderr, done.stdout):
        assert "no check reads the recipe's [values] (`role`)" in output
    assert "try a `time_factor` of 0.2 or less in the recipe or --speed 5" in done.stdout


@pytest.mark.parametrize(
    ("expect", "unchecked"),
    [
        (OWN_CHECK, []),
        ('expect = [{ check = "at-most" }]', []),
        ('expect = [{ check = "at-most", off = true }]', ["role"]),
        ('expect = [{ check = "same-value" }]', ["role"]),
    ],
    ids=["own check", "built-in check", "switched off", "only the leader"],
)
def test_values_count_as_checked_if_a_check_may_read_them(tmp_path: Path, expect: str, unchecked: list[str]) -> None:
    program = recipe(tmp_path, MEMBERS, ROLE, ROLE.replace("role", "leader"), expect)
    assert library.unchecked_values(generate(Target(program), 1)) == unchecked


def test_a_search_of_a_scenario_mentions_unchecked_values_too(tmp_path: Path) -> None:
    file = tmp_path / "faults.toml"
    file.write_text(f"""name = "faults"
cluster = {{ size = 3, program = "{recipe(tmp_path, MEMBERS, ROLE)}" }}
step = [{{ random = ["kill"], for = "20s" }}]
""")
    done = moot("lab", "explore", str(file), "--for=1ms", f"--out={tmp_path}")
    for output in (done.stderr, done.stdout):
        assert "no check reads the recipe's [values] (`role`)" in output
