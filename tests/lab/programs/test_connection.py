"""A recipe's requests accept each way to end a response, and never take a part of one for the whole."""

import pytest
import trio

from moot.lab.programs.recipe.connection import Connection, InvalidHttp, Request

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n[]"


async def answered_with(response: bytes, *, closes: bool) -> tuple[bytes, bool]:
    """The body, and whether the connection can carry another request."""
    ours, theirs = map(trio.SocketStream, trio.socket.socketpair())
    async with ours, theirs:
        await theirs.send_all(response)
        if closes:
            await theirs.send_eof()
        connection = Connection(ours, None)
        _, body = await connection.send(Request("GET", "/members", {"Host": "a"}, b""))
        return body, connection.is_reusable


@pytest.mark.parametrize(
    ("response", "closes", "is_reusable"),
    [
        (OK, False, True),
        (OK, True, False),
        (OK + b"\r\n", False, False),
        (b"HTTP/1.1 100 Continue\r\n\r\n" + OK, False, True),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n[]\r\n0\r\n\r\n", False, True),
        (b"HTTP/1.0 200 OK\r\n\r\n[]", True, False),
    ],
)
async def test_a_complete_response_is_read(response: bytes, closes: bool, is_reusable: bool) -> None:
    assert await answered_with(response, closes=closes) == (b"[]", is_reusable)


@pytest.mark.parametrize(
    ("response", "closes"),
    [
        (b"", True),
        (OK[:20], True),
        (OK[:-1], True),
        (b"-ERR secret\r\n", False),
        (b"HTTP/1.1 200 OK\r\nsecret\r\n\r\n", False),
    ],
)
async def test_anything_else_is_an_error_that_quotes_nothing(response: bytes, closes: bool) -> None:
    with pytest.raises(InvalidHttp) as caught:
        await answered_with(response, closes=closes)
    assert "secret" not in str(caught.value)
