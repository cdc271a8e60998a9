"""Measures in Chromium how long the console's pages take to become complete.

The CPU times include the opening of the browser's tab, and the server's load during that time.
"""

from pathlib import Path
from typing import NamedTuple

from playwright.sync_api import Browser, Error, Page

from tests.cluster.process_status import cpu_seconds
from tests.console.browser import chromium
from tools.benchmarks.report import Report
from tools.benchmarks.search.stores import MILLSTREAM
from tools.benchmarks.search.timing import worker_cpu_seconds
from tools.benchmarks.server.browser import HISTOGRAM, LINES, opened
from tools.benchmarks.server.servers import Servers
from tools.figures import progress

_COMPLETE_S_MAX = 2
_ALL_FIELDS_TIMEOUT_MS = 300_000
_COMPLETE = "complete"
_SETTLED = "body:not(:has(.skeleton, progress))"
_CALLS = """performance.getEntriesByType("resource")
  .filter((entry) => entry.initiatorType === "fetch")
  .map((entry) => [entry.name.split("/").pop(), entry.startTime, entry.responseEnd])"""


class _View(NamedTuple):
    name: str
    route: str
    #: The CSS selectors of each stage.
    pictures: dict[str, list[str]]
    has_goal: bool


def _views(hours: int) -> list[_View]:
    overview = {_COMPLETE: [".panel canvas", _SETTLED]}
    logs = {"lines": [LINES], "first bars": [HISTOGRAM], _COMPLETE: [".fields-scope", _SETTLED]}
    patterns = {_COMPLETE: [".patterns tbody tr", HISTOGRAM, _SETTLED]}
    pages = [
        ("Overview", "dashboards/Overview?", overview),
        ("Logs", "logs?topics=@logs&", logs),
        # The fields would follow the patterns, and cancelling them can cost the next page a worker.
        ("Patterns", "logs?topics=@logs&tab=patterns&sidebar=0&", patterns),
    ]
    views = [
        _View(f"{name} {length}h", f"{route}since={length}h", pictures, has_goal=length == 1)
        for length in sorted({1, hours})
        for name, route, pictures in pages
    ]
    usage = {_COMPLETE: [".usage tbody tr", _SETTLED]}
    return [*views, _View("Usage 7d", "usage", usage, has_goal=True)]


class PageTimer:
    """Opens each page in a new browser context. Its errors are added to ``failures``."""

    def __init__(self, servers: Servers, screenshots: Path | None, failures: list[str]) -> None:
        self._servers = servers
        self._screenshots = screenshots
        self._failures = failures

    def measure(self, hours: int, repeat: int, report: Report) -> None:
        """Report the times for the last hour, and for all ``hours``."""
        with chromium() as browser:
            # The browser's first page starts its helper processes.
            with opened(browser, self._servers.node.address, "none", {"frame": ["main"]}):
                pass
            for view in _views(hours):
                try:
                    runs = [self._open(browser, view) for _ in range(repeat)]
                except Error as error:
                    self._failures.append(f"page {view.name}: {error.message.splitlines()[0]}")
                    continue
                for figure in runs[0]:
                    has_goal = view.has_goal and figure == f"{_COMPLETE}, s"
                    report.add(
                        f"page {view.name}, {figure}",
                        *(run[figure] for run in runs),
                        column=MILLSTREAM,
                        at_most=_COMPLETE_S_MAX if has_goal else None,
                    )

    def _cpu_seconds(self, browser: Browser) -> dict[str, float]:
        pid = self._servers.node.pid
        session = browser.new_browser_cdp_session()
        processes = session.send("SystemInfo.getProcessInfo")["processInfo"]
        session.detach()
        return {
            "the browser": sum(process["cpuTime"] for process in processes),
            "the workers": worker_cpu_seconds(pid),
            "the broker": cpu_seconds(pid),
        }

    def _open(self, browser: Browser, view: _View) -> dict[str, float]:
        """Return the seconds until each stage, and the CPU times."""
        node, _, clock = self._servers
        before_s = self._cpu_seconds(browser)
        with opened(browser, node.address, view.route, view.pictures, clock.shift_ms) as shown:
            page, times_ms = shown
            if _read_remaining_fields(page):
                times_ms[_COMPLETE] = page.evaluate("performance.now()")
            figures = {f"{stage}, s": time_ms / 1000 for stage, time_ms in times_ms.items()}
            for name, after_s in self._cpu_seconds(browser).items():
                figures[f"{name}, CPU s"] = after_s - before_s[name]
            calls = (f"{name} {start:.0f}–{end:.0f}" for name, start, end in page.evaluate(_CALLS))
            progress(f"calls of {view.name}, ms: {', '.join(calls)}")
            errors = page.locator(".notice.bad, .notice:has-text('incomplete')").all_inner_texts()
            self._failures.extend(f"page {view.name}: {text}" for text in errors)
            if self._screenshots:
                path = self._screenshots / f"{view.name.lower().replace(' ', '-')}.png"
                page.screenshot(path=path)
            return figures


def _read_remaining_fields(page: Page) -> bool:
    """The sidebar stops a long scan, and offers to read all lines. Return True if it did."""
    button = page.locator(".fields-scope button", has_text="Read all")
    if not button.count():
        return False
    button.click()
    page.locator(".fields-scope", has_not_text="so far").wait_for(timeout=_ALL_FIELDS_TIMEOUT_MS)
    return True
