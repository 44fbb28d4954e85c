"""The server of the live page answers only the page that it sent itself, and only with the token."""

from pathlib import Path

import pytest

from moot.common.errors import ConfigError
from moot.http.messages import Request, Response, parse_target
from moot.lab.page.recorded import RecordedRuns, find_histories
from moot.lab.page.server import Page
from tests.support.runs import history

pytestmark = pytest.mark.macos
OWN = {"host": "127.0.0.1:4640"}


@pytest.fixture
def page(tmp_path: Path) -> Page:
    file = tmp_path / "run.jsonl"
    file.write_text("\n".join(history().dump()))
    return Page(RecordedRuns(find_histories(tmp_path)).handlers)


async def ask(page: Page, target: str, extra_headers: dict[str, str], method: str = "GET") -> Response:
    path, query = parse_target(target.encode())
    return await page(Request(method, path, query, OWN | extra_headers))


@pytest.mark.parametrize(
    "extra_headers",
    [
        {"host": "evil.example"},
        {"origin": "http://evil.example"},
        {"origin": "http://127.0.0.1:8000"},
        {"sec-fetch-site": "cross-site"},
        {"x-moot-token": ""},
        {"x-moot-token": "é"},
    ],
)
async def test_foreign_and_unauthorized_requests_are_refused(page: Page, extra_headers: dict[str, str]) -> None:
    token = {"x-moot-token": page.token}
    assert (await ask(page, "/v1/ui/history", token)).status == 200
    answer = await ask(page, "/v1/ui/history", token | extra_headers)
    assert answer.status == 403
    assert b"by hand" not in answer.body


async def test_files_are_cached_under_their_digest_and_nothing_else_is(page: Page) -> None:
    index = await ask(page, "/", {})
    assert ("Cache-Control", "no-store") in index.headers
    script = index.body.partition(b'src="')[2].partition(b'"')[0].decode()
    answer = await ask(page, script, {})
    assert answer.status == 200
    assert any(key == "Cache-Control" and "immutable" in value for key, value in answer.headers)
    assert any(key == "Content-Security-Policy" for key, _ in answer.headers)
    assert (await ask(page, script.replace("app.js", "index.html"), {"x-moot-token": page.token})).status == 404


def test_files_that_are_not_histories_are_refused(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="no histories"):
        find_histories(tmp_path)
    (tmp_path / "other.jsonl").write_text("{}\n")
    with pytest.raises(ConfigError, match=r"other\.jsonl: line 1"):
        find_histories(tmp_path)
    (tmp_path / "run.jsonl").write_text("\n".join(history().dump()))
    skipped: list[ConfigError] = []
    assert find_histories(tmp_path, skipped.append) == [tmp_path / "run.jsonl"]
    assert ["other.jsonl" in str(error) for error in skipped] == [True]
