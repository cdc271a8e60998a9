"""Measures how much the console downloads, and how soon each page shows its content."""

from playwright.sync_api import Browser

from tools.benchmarks.console.pages import HISTOGRAM, LINES, opened
from tools.benchmarks.report import Report

_KILOBYTES_MAX = 400
_PICTURE_MS_MAX = 1000
_ROW = '[aria-label="Table of %s"] tbody tr'
# The goal applies to the first picture of each page.
_PAGES = {
    "logs": {"log lines": [LINES], "histogram": [HISTOGRAM]},
    "topics": {"topic table": [_ROW % "topics"]},
    "groups": {"group table": [_ROW % "groups"]},
    "cluster": {"health and node table": [".health h2", _ROW % "nodes"]},
}
_FILE_SIZES = """Object.fromEntries(
  [...performance.getEntriesByType("navigation"), ...performance.getEntriesByType("resource")]
    .filter((entry) => entry.initiatorType !== "fetch")
    .map((entry) => [new URL(entry.name).pathname, entry.encodedBodySize]))"""


def measure_size(browser: Browser, address: str, report: Report) -> None:
    """Report the transferred size of the files that all pages together load."""
    sizes: dict[str, int] = {}
    for route, pictures in _PAGES.items():
        with opened(browser, address, route, pictures) as (page, _):
            sizes |= page.evaluate(_FILE_SIZES)
    report.add("compressed files, kB", sum(sizes.values()) / 1000, at_most=_KILOBYTES_MAX)


def measure_pages(
    browser: Browser, address: str, cluster: str, repeat: int, report: Report
) -> None:
    """Report the median and the worst time from the navigation to each picture."""
    for route, pictures in _PAGES.items():
        runs = []
        for _ in range(repeat):
            with opened(browser, address, route, pictures) as (_, times_ms):
                runs.append(times_ms)
        for index, name in enumerate(pictures):
            values = [run[name] for run in runs]
            report.add(
                f"{cluster} cluster, {name}, ms",
                *values,
                at_most=None if index else _PICTURE_MS_MAX,
            )
