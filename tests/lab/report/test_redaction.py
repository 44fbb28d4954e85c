"""The filter of `summary.md` finds a secret in each form that the summary gives it, and spares other text."""

import json
import shlex
from pathlib import Path

import pytest

from moot.common.text import printable
from moot.lab.language.scenario import Scenario
from moot.lab.language.spec import build_spec
from moot.lab.page.logs import shortened
from moot.lab.processes.diagnosis import COMMAND_MAX, describe_command
from moot.lab.processes.secrets import Secrets, settings_in
from moot.lab.report.redaction import Redaction

SECRET = 'tulip\'s\t"orchid"!rose'
KEY = "pUqJrVyVRj5jsiYEkM/tFQ=="


@pytest.fixture
def redaction(tmp_path: Path) -> Redaction:
    recipe = tmp_path / "ring.toml"
    recipe.write_text(f"""
        command = "ring"
        environment = {{ A = {json.dumps(SECRET)}, B = "marigold-$number", URL = "https://$host/" }}
    """)
    return Redaction(Scenario(name="s", cluster=build_spec(in_scenario=True, program=str(recipe))))


@pytest.mark.parametrize(
    ("line", "shown"),
    [
        (printable(f"with {SECRET}."), "with ***."),
        (printable(shlex.join(["ring", SECRET])), "ring '***'"),
        (json.dumps({"with": SECRET}), '{"with": "***"}'),
        (shortened(f"with {SECRET}", 25), "with *** ..."),
        ("with marigold-2", "with ***2"),
        (f"-encrypt-with={KEY} {KEY}.", "-encrypt-with=*** ***."),
    ],
)
def test_a_secret_is_hidden_even_if_it_is_escaped_or_cut(redaction: Redaction, line: str, shown: str) -> None:
    assert redaction.hide(line) == shown


@pytest.mark.parametrize(
    "line", ["java -Dring.heartbeatIntervalMillis=300 --initialAdvertisePeerUrls=x", "https://example.com/ tulip's"]
)
def test_harmless_text_stays(redaction: Redaction, line: str) -> None:
    assert redaction.hide(line) == line


def test_a_long_command_line_is_not_cut_within_a_key(redaction: Redaction) -> None:
    line = describe_command(["x" * (COMMAND_MAX - 20), KEY], Secrets([], {}))
    assert KEY[:6] not in redaction.hide(line)


@pytest.mark.parametrize(
    ("line", "shown"),
    [
        ("/opt/ring/bin/ring -config=/srv/ann/ring.hcl", "ring -config=ring.hcl"),
        ('File "/home/Ann Lee/src/ring.py", line 3', 'File "ring.py", line 3'),
        ("\t/build/ann/ring.go:12 +0x1d", "\tring.go:12 +0x1d"),
        ("unix:///srv/ann/a.sock", "unix://a.sock"),
        (r'/srv/a msg="{\"password\":\"hunter22\"}"', r'a msg="{\"password\":\"***\"}"'),
        ("HOME=/home/Ann Lee", "HOME=."),
        ("file:///srv/ann/a.db -cp /srv/a.jar:/srv/b.jar ~/work/c", "file://a.db -cp a.jar:b.jar c"),
        *((line, line) for line in ("GET /ring/members", "url=/v1/agent/self", "https://a.org/b/c tcp/10.0.0.1/8")),
    ],
)
def test_only_the_last_part_of_a_path_is_published(monkeypatch: pytest.MonkeyPatch, line: str, shown: str) -> None:
    monkeypatch.setenv("HOME", "/home/Ann Lee")
    assert Redaction().publishable(line) == shown


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("requirepass hunter2redis\nport 6379", {"hunter2redis"}),
        ("password:\n  hunter2yaml", {"hunter2yaml"}),
        ("auth:\n  user: bob\nauto_encrypt {", set()),
    ],
)
def test_a_secret_can_follow_its_name_after_a_space_or_a_line_break(text: str, expected: set[str]) -> None:
    assert Secrets(settings_in(text), {}).values == expected


def test_the_recipe_of_etcd_hides_no_common_word() -> None:
    redaction = Redaction(Scenario(name="s", cluster=build_spec(in_scenario=True, program="etcd")))
    assert redaction.hide("simple-upgrade.sh") == "simple-upgrade.sh"
