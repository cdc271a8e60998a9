"""``make bench NAME=console``: measures the web console in Chromium, and fails if it misses a goal.

Variables:

- ONLY: the parts to run, separated by commas: ``size``, ``small``, ``large`` or ``tail``.
- PARTITIONS and GROUPS: the size of the large cluster.
- REPEAT: how often each page is opened.
- RATE and SECONDS: the log lines per second during the live tail, and its duration.
"""

import signal
import sys

from playwright.sync_api import Error as BrowserError

from tests.console.browser import chromium
from tools.benchmarks.console import first_picture, live_tail
from tools.benchmarks.console.cluster import filled_node
from tools.benchmarks.report import Report
from tools.figures import integer, selection

_PARTS = ("size", "small", "large", "tail")
_SMALL = {"partitions": 20, "groups": 5}


def main() -> None:
    """Run the chosen parts, and print a table and the result line."""
    chosen = selection("ONLY", _PARTS)
    large = {"partitions": integer("PARTITIONS", 2000), "groups": integer("GROUPS", 500)}
    repeat, rate, seconds = integer("REPEAT", 5), integer("RATE", 5000), integer("SECONDS", 60)
    if min(*large.values(), repeat, rate, seconds) < 1:
        sys.exit("PARTITIONS, GROUPS, REPEAT, RATE and SECONDS must be at least 1")
    # SIGTERM also stops the node and the browser.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    report = Report()
    try:
        # The node comes first, because asyncio.run() cannot be used while Playwright runs.
        if {"size", "small", "tail"}.intersection(chosen):
            with filled_node(**_SMALL) as address, chromium() as browser:
                if "size" in chosen:
                    first_picture.measure_size(browser, address, report)
                if "small" in chosen:
                    first_picture.measure_pages(browser, address, "small", repeat, report)
                if "tail" in chosen:
                    live_tail.measure(browser, address, rate, seconds, report)
        if "large" in chosen:
            with filled_node(**large) as address, chromium() as browser:
                first_picture.measure_pages(browser, address, "large", repeat, report)
    except (BrowserError, FileNotFoundError) as error:
        sys.exit(f"the measurement failed: {error}")
    report.print(**large, repeat=repeat, rate=rate, tail_seconds=seconds)
    sys.exit(1 if report.missed else 0)


if __name__ == "__main__":
    main()
