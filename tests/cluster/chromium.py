"""Runs scripts in pages of a headless Chromium, using its DevTools protocol over a pair of
pipes."""

import json
import os
import subprocess
from pathlib import Path
from typing import Any

from tests.programs import installed
from tests.waiting import wait_until

_FLAGS = (
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost",
    "--remote-debugging-pipe",
)


class Chromium:
    """A browser with one tab."""

    def __init__(self, folder: Path, *flags: str) -> None:
        command = [installed("chromium", "chromium"), *_FLAGS, f"--user-data-dir={folder}", *flags]
        if os.geteuid() == 0:
            command.append("--no-sandbox")  # Chromium does not start as root otherwise
        # Chromium expects the pipes as descriptors 3 and 4.
        self._process = subprocess.Popen(
            ["sh", "-c", 'exec "$@" 3<&0 4>&1 1>&2', "sh", *command],
            env={**os.environ, "HOME": str(folder)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        self._unread = b""
        self._tab: dict[str, str] = {}
        target = self.ask("Target.createTarget", url="about:blank")
        self._tab = self.ask("Target.attachToTarget", **target, flatten=True)

    def close(self) -> None:
        """Stop the browser, which exits when its pipe is closed."""
        try:
            self._process.communicate(timeout=30)
        finally:
            self._process.kill()

    def open(self, url: str) -> None:
        """Go to a page, and wait until it is loaded."""
        self.ask("Page.navigate", url=url)
        self.until(f"location.href == {json.dumps(url)} && document.readyState == 'complete'")

    def run(self, script: str) -> Any:
        """Run the body of an asynchronous JavaScript function, and return its result."""
        code = f"(async () => {{ {script} }})()"
        done = self.ask("Runtime.evaluate", expression=code, awaitPromise=True, returnByValue=True)
        assert "exceptionDetails" not in done, done
        return done["result"].get("value")

    def until(self, expression: str) -> Any:
        """Wait until an expression is truthy, and return its value."""
        return wait_until(lambda: self.run(f"return {expression}"), expression, timeout_s=None)

    def ask(self, method: str, **parameters: Any) -> Any:
        """Send a DevTools command, and return its result."""
        assert self._process.stdin is not None
        command = {"id": 1, "method": method, "params": parameters, **self._tab}
        self._process.stdin.write(json.dumps(command).encode() + b"\0")
        self._process.stdin.flush()
        while "id" not in (message := self._next()):
            pass
        assert "result" in message, message
        return message["result"]

    def _next(self) -> Any:
        assert self._process.stdout is not None
        while b"\0" not in self._unread:
            data = os.read(self._process.stdout.fileno(), 65_536)
            assert data, "Chromium has ended"
            self._unread += data
        message, _, self._unread = self._unread.partition(b"\0")
        return json.loads(message)
