"""The tool that compares the judge's words between two commits."""

from pathlib import Path

from tests.support.verdict_texts import lines

RECORDED = Path(__file__).parents[2] / "fixtures" / "lab" / "corpus" / "planted-exits.jsonl"


def test_it_prints_verdicts_evidence_and_timelines_and_repeats_itself() -> None:
    printed = list(lines(1, 0, [RECORDED]))
    for name in "runbook-1", "planted-exits":
        for part in "outcome: failed", ": evidence: ", "timeline: ":
            assert any(line.startswith(name) and part in line for line in printed), (name, part)
    assert list(lines(1, 0, [RECORDED])) == printed
