"""Regular expressions match as they do in Go, at a bounded cost."""

import time

import pytest
from hypothesis import given
from hypothesis import strategies as st

from moot.agent.serf_rpc.client import RpcClient, RpcClosed
from moot.gossip import expressions
from moot.gossip.expressions import COST_MAX, ExpressionError, cost
from tests.interop.pools import SerfPool

TEXTS = ("hello", "", "\udcff", "h\udce2\udc82", "two\nlines", "ελληνικά", "a\0b", "-a_", "C", "\ufffd")
"""Values of a tag: plain, empty, broken UTF-8, cut UTF-8, a newline, Greek, a NUL."""

EXPRESSIONS = r"""
hello|.*l.*|(?i)HELLO|(?s).*|.*|(?m)two$.*|(?s)(?m)^two$.*|hello\z|hello\Z|\Ahello|\pLello|\p{L}+|\PN+|\pX|\p{Greek}*
\p{^Greek}*|\p{greek}*|\p{Any}*|\C|\C*|[\C]|\Q\C\E|\\C|\Q.*\E|(?P<n>h).*|(?P<n>a)(?P<n>b)|(?x)h|(?)hello|(?i-)hello
x{1000}|x{1001}|(x{100}){11}|x{2,1}|x**|x??|x{2}{3}|x{,2}|^*hello|*|(*)|(a|a)|[|[]|[]a]|[^]a]*|[z-a]|[a-\d]|[a-b-c]*
[[:word:]]+|[[:foo:]]|\1|(h)\1|\012|\0|\x68ello|\x{68}ello|\x{110000}|\xzz|\_|\-|\h|\cA|\k<n>|\K|\R|\X|\u0041|\<
(?=h)|(?!h)|(?<=h)|(?>h)|(?#c)h|(?P=n)|(?P<>h)|(?U)h.*?|(?ims-U:hello)|\a|\bhello\b|[\b]|[\w-]+|[^\pL]*|(?i)\x{212a}
(?:|(?|(?P|(?P<|x{0}hello|(|\|hello\
""".replace("\n", "|").strip("|")
"""Expressions separated by bars."""
ALTERNATIONS = ("a|b|hello", "|*", "(|a)*hello", "(^|h)*.*", "é|λ")
ODD_CHARACTERS = ("\\", "", "\udcff", "[\udcff]", "h\0", "\\\0", "\\\n", ".")


def found(expression: str, text: str) -> bool | None:
    """Return whether the expression matches the text, or None if the expression is refused."""
    try:
        return expressions.compile(expression).search(text)
    except ExpressionError:
        return None


def test_an_expression_is_searched_and_its_end_is_the_end_of_the_text() -> None:
    assert (found("eb", "web1"), found("^eb", "web1"), found("web$", "web\n")) == (True, False, False)


@pytest.mark.parametrize("bad", ["(", r"(a)\1", r"\C", r"a\\\C", "\ud800"])
def test_an_invalid_expression_is_refused_each_time_and_writes_nothing(
    bad: str, capfd: pytest.CaptureFixture[str]
) -> None:
    for _ in range(2):
        with pytest.raises(ExpressionError, match=r"missing|invalid"):
            expressions.compile(bad)
    assert capfd.readouterr() == ("", "")


@pytest.mark.parametrize("good", [r"\\C", r"\Q\C\E", r"\Q\C", r"\QC\E\x43", "[C]"])
def test_text_that_only_resembles_the_single_byte_escape_is_accepted(good: str) -> None:
    expressions.compile(good)


@pytest.mark.parametrize("text", ["\udce2\udc82", "\udced\udca0\udc80", "\ud800"])
def test_each_invalid_utf8_byte_counts_as_one_character(text: str) -> None:
    assert found(f"^.{{{len(text)}}}$", text)
    assert found("^\ufffd+$", text)


def test_an_expensive_expression_is_refused_before_it_is_compiled() -> None:
    for part in ("x", r"\pL", "x{9}"):
        most = COST_MAX // cost(part)
        assert found(part * most, "") in (False, None)
        with pytest.raises(ExpressionError, match="too long, or has too many classes"):
            expressions.compile(part * (most + 1))


@pytest.mark.parametrize(
    "hostile",
    [
        "(x+x+)+y",
        "(x*)*" * 190 + "y",
        "((x*)*){900}" * 8 + "y",
        "x{0,1000}" * 100 + "y",
        "(((x?){100}){10})" * 50 + "y",
        r"\pL" * 320,
        "(?i)[" + r"\pL\PL" * 160 + "]y",
        "(" * 500 + ")" * 500,
    ],
    ids=lambda text: text[:14],
)
def test_the_longest_expression_of_a_query_takes_little_time(hostile: str) -> None:
    before = time.process_time()
    found(hostile, "x" * 512)
    assert time.process_time() - before < 1.0  # about 0.04 s; a backtracking engine takes years


@pytest.mark.slow
@given(st.text(max_size=30), st.binary(max_size=30))
def test_any_expression_is_compiled_or_refused_and_any_text_can_be_searched(expression: str, text: bytes) -> None:
    assert found(expression, text.decode("utf-8", "surrogateescape")) in (True, False, None)


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.peer
def test_a_real_agent_finds_and_refuses_the_same(serf_binary: str) -> None:
    different = []
    with SerfPool() as running:
        address = running.start("serf", "reference").rpc
        client = RpcClient(address)
        for text in TEXTS:
            client.call("tags", Tags={"v": text}, DeleteTags=None)
            for expression in (*EXPRESSIONS.split("|"), *ALTERNATIONS, *ODD_CHARACTERS):
                expected = None
                try:  # Serf searches for ^expression$, and disconnects if the expression is invalid.
                    expected = bool(
                        client.call("members-filtered", Name="", Status="", Tags={"v": expression})[b"Members"]
                    )
                except RpcClosed:
                    client.close()
                    client = RpcClient(address)
                if expected != (actual := found(f"^{expression}$", text)):
                    different.append((expression, text, expected, actual))
        client.close()
    assert different == []
