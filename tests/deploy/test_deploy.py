"""The files in deploy/ use existing metrics and options, and are valid for Prometheus and systemd."""

import re
import shlex
import subprocess
from pathlib import Path

import click
import pytest
import yaml
from prometheus_client.parser import text_string_to_metric_families

from moot.agent.logs import LEVELS
from moot.cli.agent import agent as agent_command
from moot.gossip.counters import RpcCounters
from moot.http.handlers.metrics import respond
from moot.http.messages import Parameters, Request
from tests.conftest import require_tool
from tests.http.fakes import dev_agent

ROOT = Path(__file__).parents[2]
DEPLOY = ROOT / "deploy"
RULES = DEPLOY / "prometheus" / "moot.rules.yml"
UNIT = (DEPLOY / "systemd" / "moot.service").read_text()
SCRAPED = frozenset({"job", "instance"})
"""Labels that Prometheus itself adds."""
NAME = re.compile(r"\b(?:moot_|process_|up\b)\w*")
LABELS = re.compile(r'(\w+)\s*(?:=~|!~|!=|=)\s*"|\b(?:by|on|ignoring|without)\s*\(([\w, ]+)\)')


def metrics() -> str:
    """The metrics of an agent that has every series with a label."""
    agent = dev_agent()
    agent.log_lines = dict.fromkeys(LEVELS, 0)
    counters = agent.fake.counters
    for by_kind in (counters.messages_in, counters.messages_out, counters.unsent, counters.refused):
        by_kind["x"] += 1
    counters.unknown_messages[99] += 1
    for calls in (agent.counters["rpc"], agent.counters["ipc"]):
        assert isinstance(calls, RpcCounters)
        calls.requests["x"] = calls.errors["x"] = 1
    request = Request("GET", "/v1/metrics", Parameters("format=prometheus"))
    return respond(agent, request).body.decode()


SERIES: dict[str, set[str]] = {"up": set()}
"""The labels of every series."""
for family in text_string_to_metric_families(metrics()):
    for sample in family.samples:
        SERIES.setdefault(sample.name, set()).update(sample.labels)


def alerts() -> dict[str, dict[str, str]]:
    """Return the expression, summary and severity of each alert by name."""
    rules = [rule for group in yaml.safe_load(RULES.read_text())["groups"] for rule in group["rules"]]
    return {rule["alert"]: {"expr": rule["expr"], **rule["labels"], **rule["annotations"]} for rule in rules}


def test_alerts_use_series_and_labels_that_exist() -> None:
    for where, alert in alerts().items():
        expression = alert["expr"]
        names = set(NAME.findall(expression))
        assert names, where
        assert names <= SERIES.keys(), where
        labels = re.findall(r"\w+", " ".join(map(" ".join, LABELS.findall(expression))))
        assert set(labels) <= SCRAPED.union({"le"}, *(SERIES[name] for name in names)), where
        for name in re.findall(r"(?:rate|increase)\((\w+)", expression):
            assert name.endswith(("_total", "_bucket", "_sum", "_count")), where
        for name in names:
            if name.endswith(("_total", "_bucket")):
                assert re.search(rf"(?:rate|increase)\({name}\b", expression), where


def table() -> str:
    """The table of metrics in docs/guides/monitoring.md, which leaves out the process metrics."""
    lines = ["| name | type | labels | |", "| --- | --- | --- | --- |"]
    for family in text_string_to_metric_families(metrics()):
        if family.name.startswith("process_"):
            continue
        name = f"{family.name}_total" if family.type == "counter" else family.name
        labels = ", ".join(
            f"`{label}`" for label in sorted(set().union(*(sample.labels for sample in family.samples)) - {"le"})
        )
        lines.append(f"| `{name}` | {family.type} | {labels} | {family.documentation.rstrip('.')} |")
    return "\n".join(lines) + "\n"


def test_the_table_of_metrics_lists_the_exposed_metrics(request: pytest.FixtureRequest) -> None:
    page = ROOT / "docs" / "guides" / "monitoring.md"
    prose = page.read_text().partition("| name | type |")[0]
    if request.config.getoption("--rewrite"):
        page.write_text(prose + table())
    assert page.read_text() == prose + table()


def test_every_alert_has_a_severity_and_names_its_instance() -> None:
    for name, alert in alerts().items():
        assert name.startswith("Moot")
        assert alert["severity"] in {"warning", "critical"}
        if "instance" in alert["expr"] or " by " not in alert["expr"]:
            assert "$labels.instance" in alert["summary"], name


@pytest.mark.slow
def test_promtool_accepts_the_metrics_and_alerts_fire_only_when_they_should() -> None:
    tool = require_tool("promtool", "Debian's package prometheus")
    for args, stdin in (
        (["check", "metrics"], metrics()),
        (["check", "config", str(DEPLOY / "prometheus" / "prometheus.yml")], ""),
        (["test", "rules", str(Path(__file__).with_name("moot.rules.test.yml"))], ""),
    ):
        done = subprocess.run([tool, *args], input=stdin, capture_output=True, text=True, timeout=60, check=False)
        assert (done.returncode, done.stderr) == (0, ""), done.stdout


def test_the_service_starts_and_reloads_an_agent_with_options_that_exist() -> None:
    unit = dict(re.findall(r"^(\w+)=(.*)$", UNIT, re.MULTILINE))
    program, name, *flags = shlex.split(unit["ExecStart"])
    assert (Path(program).name, Path(program).is_absolute(), name) == ("moot", True, "agent")
    known = {flag for option in agent_command.params if isinstance(option, click.Option) for flag in option.opts}
    assert {flag for flag in flags if flag.startswith("-")} <= known
    assert ("--leave-on-terminate" in flags) == ("--rejoin" in flags), "an agent that leaves must rejoin"
    assert (unit["ExecReload"], unit["StateDirectory"]) == ("/bin/kill -HUP $MAINPID", "moot")
    assert "/var/lib/moot" in flags
    assert f"u {unit['User']} " in (DEPLOY / "systemd" / "moot.sysusers").read_text()


def test_systemd_accepts_the_service_and_its_isolation(tmp_path: Path) -> None:
    analyze = require_tool("systemd-analyze", "Debian's package systemd")
    unit = tmp_path / "moot.service"
    unit.write_text(UNIT.replace("/usr/local/bin/moot", "/bin/true"))
    for args in (["verify"], ["security", "--offline=true", "--threshold=20"]):
        done = subprocess.run([analyze, *args, unit], capture_output=True, text=True, timeout=60, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        assert unit.name not in done.stderr, done.stderr
