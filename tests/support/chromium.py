"""Drives a headless Chromium with the DevTools protocol over a pair of pipes.

The browser can reach only 127.0.0.0/8 and the host names that a test defines.
"""

import json
import subprocess
import tempfile
from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import asynccontextmanager
from typing import Any

import trio

FLAGS = (
    *("--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--remote-debugging-pipe"),
    *("--no-first-run", "--no-default-browser-check", "--disable-default-apps", "--disable-extensions"),
    *("--disable-background-networking", "--disable-component-update", "--disable-sync", "--no-pings"),
    *("--disable-domain-reliability", "--disable-client-side-phishing-detection", "--metrics-recording-only"),
)
TIMEOUT = 60.0
"""Seconds per command. Generous, because the machine may be busy."""
EVIL, EVIL_IP = "evil.example", "127.41.3.3"
"""An attacker's host name, and the address that it resolves to."""


class Chromium:
    """One page of a running browser."""

    def __init__(self, pipes: trio.abc.Stream) -> None:
        self._pipes = pipes
        self._buffer = bytearray()
        self._session = ""
        self._last = 0
        self._events: list[str] = []

    async def attach(self) -> None:
        """Open the page."""
        target = (await self.call("Target.createTarget", url="about:blank"))["targetId"]
        attached = await self.call("Target.attachToTarget", targetId=target, flatten=True)
        self._session = attached["sessionId"]
        await self.call("Page.enable")

    async def call(self, method: str, **params: object) -> dict[str, Any]:
        """Send a command and return its result."""
        self._last += 1
        message: dict[str, object] = {"id": self._last, "method": method, "params": params}
        if self._session:
            message["sessionId"] = self._session
        with trio.fail_after(TIMEOUT):
            await self._pipes.send_all(json.dumps(message).encode() + b"\0")
            while (response := await self._receive()).get("id") != self._last:
                self._events.append(str(response.get("method")))
        assert "error" not in response, response
        return dict(response["result"])

    async def open(self, url: str, *, refreshes: int = 0) -> None:
        """Navigate to a page and wait until it has loaded, along with the pages that it refreshes to."""
        self._events.clear()
        result = await self.call("Page.navigate", url=url)
        assert "errorText" not in result, result
        await self._wait_for("Page.frameNavigated")
        # the previous page ran until then, and may have polled a server that has stopped
        del self._events[: self._events.index("Page.frameNavigated")]
        await self._wait_for("Page.loadEventFired", times=1 + refreshes)

    def events(self, kinds: Collection[str]) -> list[str]:
        """The events of these kinds since the page was opened. Their domains must be enabled."""
        return [kind for kind in self._events if kind in kinds]

    async def run(self, script: str) -> Any:  # noqa: ANN401 - JSON of any shape
        """Run `script` in the page as the body of an async function, and return its result."""
        expression = f"(async () => {{ {script} }})()"
        result = await self.call("Runtime.evaluate", expression=expression, awaitPromise=True, returnByValue=True)
        assert "exceptionDetails" not in result, result["exceptionDetails"]
        return result["result"].get("value")

    async def key(self, name: str, *, repeats: int = 0, **details: object) -> None:
        """Press a key, such as `k` or `ArrowLeft`, and release it. `details` are as in `Input.dispatchKeyEvent`."""
        text = {"text": name} if len(name) == 1 else {"text": "\r"} if name == "Enter" else {}
        for number in range(1 + repeats):
            await self.call(
                "Input.dispatchKeyEvent", type="keyDown", key=name, autoRepeat=number > 0, **text, **details
            )
        await self.call("Input.dispatchKeyEvent", type="keyUp", key=name, **details)

    async def mouse(self, kind: str, point: tuple[float, float], clicks: int = 1) -> None:
        """Send an event of the left button, such as `mousePressed`. `clicks` is 2 in a double click."""
        x, y = point
        await self.call("Input.dispatchMouseEvent", type=kind, x=x, y=y, button="left", buttons=1, clickCount=clicks)

    async def drag(self, start: tuple[float, float], end: tuple[float, float]) -> None:
        """Move the mouse from one point of the page to another with its button pressed."""
        for kind, point in (("mousePressed", start), ("mouseMoved", end), ("mouseReleased", end)):
            await self.mouse(kind, point)

    async def size(self, width: int, height: int, *, dark: bool = False) -> None:
        """Set the size of the page in CSS pixels, and its theme."""
        await self.call(
            "Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=width < 600
        )
        scheme = {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}
        await self.call("Emulation.setEmulatedMedia", features=[scheme])

    async def _wait_for(self, event: str, times: int = 1) -> None:
        with trio.fail_after(TIMEOUT):
            while self._events.count(event) < times:
                self._events.append(str((await self._receive()).get("method")))

    async def _receive(self) -> dict[str, Any]:
        while b"\0" not in self._buffer:
            data = await self._pipes.receive_some(65_536)
            assert data, "the browser exited"
            self._buffer += data
        message, _, rest = self._buffer.partition(b"\0")
        self._buffer = bytearray(rest)
        return dict(json.loads(message))


@asynccontextmanager
async def chromium(binary: str, names: Mapping[str, str]) -> AsyncIterator[Chromium]:
    """Run a browser for the duration of the block. `names` maps host names to IP addresses."""
    rules = [f"MAP {name} {ip}" for name, ip in names.items()]
    resolver = ",".join([*rules, "MAP * ~NOTFOUND", "EXCLUDE 127.*", "EXCLUDE localhost"])
    with tempfile.TemporaryDirectory(prefix="moot-chromium-", ignore_cleanup_errors=True) as folder:
        command = [binary, *FLAGS, f"--user-data-dir={folder}", f"--host-resolver-rules={resolver}", "about:blank"]
        # Chromium reads commands from descriptor 3 and responds on 4
        redirected = ["sh", "-c", 'exec "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1', "sh", *command]
        process = await trio.lowlevel.open_process(redirected, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert process.stdio is not None
        async with process.stdio as pipes:
            try:
                browser = Chromium(pipes)
                await browser.attach()
                yield browser
                await browser.call("Browser.close")  # killing it would leave files and child processes behind
                with trio.move_on_after(TIMEOUT):
                    await process.wait()
            finally:
                process.kill()
                with trio.CancelScope(shield=True):
                    await process.wait()
