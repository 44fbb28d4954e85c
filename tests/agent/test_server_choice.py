"""Which view a client follows. Each character is a server, and a capital letter is another address of that server."""

import pytest

from moot.agent.server_choice import ServerView, choose, has_majority


def view(asked: str, alive: str, *, failed: str = "", left: str = "") -> ServerView:
    advertised = asked.lower() if asked.lower() in alive else None
    return ServerView(asked, advertised, set(alive), set(failed), set(left))


@pytest.mark.parametrize(
    ("known", "first", "expected"),
    [
        pytest.param("abc", view("a", "ab", failed="c"), True, id="two of three"),
        pytest.param("abcd", view("a", "ab"), False, id="half"),
        pytest.param("abc", view("a", "a", left="bc"), True, id="the others have left"),
        pytest.param("ab", view("a", "ab", failed="cde"), False, id="failed servers that the client never knew"),
        pytest.param("abc", view("a", "awxyz"), False, id="new servers"),
        pytest.param("A", view("A", "abc"), True, id="a load balancer"),
    ],
)
def test_a_majority_is_more_than_half_of_the_pool(known: str, first: ServerView, expected: bool) -> None:
    assert has_majority(set(known), [first]) is expected


@pytest.mark.parametrize(
    ("known", "worse", "better"),
    [
        pytest.param("abc", view("a", "a", failed="bc"), view("b", "bc", failed="a"), id="cut off"),
        pytest.param("abc", view("a", "a"), view("b", "bc", failed="a"), id="restarted alone"),
        pytest.param("ab", view("a", "a"), view("b", "b", left="a"), id="left, and restarted alone"),
        pytest.param("abc", view("a", "ab", failed="cde"), view("c", "cde", failed="ab"), id="two to three"),
        pytest.param("abcde", view("a", "a", failed="bcde"), view("b", "bc", failed="ade"), id="no majority"),
        pytest.param("ab", view("a", "axyz"), view("b", "b", left="a"), id="left for a larger pool"),
        pytest.param("abc", view("a", "axyz"), view("b", "bc"), id="pruned, and in a larger pool"),
        pytest.param("abc", view("a", "axyz", failed="vw"), view("b", "bc"), id="that pool has failed servers"),
    ],
)
def test_the_view_with_most_of_the_pool_wins(known: str, worse: ServerView, better: ServerView) -> None:
    assert choose(set(known), [worse, better]).servers == choose(set(known), [better, worse]).servers == better.alive


def test_a_client_stays_with_its_server_in_a_tie() -> None:
    assert choose(set("ab"), [view("a", "a"), view("b", "bxyz")]).servers == {"a"}


def test_servers_count_by_the_addresses_that_they_advertise() -> None:
    views = [view("A", "a"), view("B", "bc", failed="a"), view("C", "bc", failed="a")]
    assert choose(set("ABC"), views).servers == {"b", "c"}


@pytest.mark.parametrize(
    ("known", "views", "omitted"),
    [
        pytest.param("abc", [view("a", "ab", failed="c")], "c", id="failed"),
        pytest.param("abc", [view("a", "a")], "bc", id="a majority is not listed"),
        pytest.param("abc", [view("a", "ab")], "", id="pruned"),
        pytest.param("ab", [view("a", "a")], "", id="one of two was pruned"),
        pytest.param("abcd", [view("a", "a", left="d")], "bc", id="left"),
        pytest.param("a", [view("a", "a", failed="bc")], "", id="never known"),
        pytest.param("axy", [view("a", "a"), view("x", "a"), view("y", "a")], "", id="servers of another region"),
    ],
)
def test_a_client_remembers_the_servers_that_may_still_matter(
    known: str, views: list[ServerView], omitted: str
) -> None:
    assert choose(set(known), views).omitted == set(omitted)
