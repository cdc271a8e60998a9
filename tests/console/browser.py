"""Starts the system's Chromium without a window, and controls it with Playwright."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager

from playwright.sync_api import Browser, sync_playwright

_FLAGS = (
    "--disable-gpu",
    "--disable-quic",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost",
)


def chromium_program() -> str | None:
    """Return the path of the browser, if it is installed."""
    # The headless shell needs much less processor time, because it has no user interface.
    return shutil.which("chromium-headless-shell") or shutil.which("chromium")


@contextmanager
def chromium(*flags: str) -> Iterator[Browser]:
    """Yield a browser that can reach only this machine. Raises FileNotFoundError."""
    program = chromium_program()
    if program is None:
        raise FileNotFoundError("chromium is not installed")
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program, args=[*_FLAGS, *flags])
        try:
            yield browser
        finally:
            browser.close()
