"""``make bench NAME=server``: measures one small server with every log feature in use.

The benchmark first ages a node that has 30 days of retention and a folder as its archive. It
restarts the node with the default timers, and runs these parts, which ONLY selects:

- ``searches``: the CPU time of the console's searches on the otherwise idle server.
- ``steady``: the processors, the memory, the written bytes and the requests to the archive during
  SECONDS (by default 120; 320 include a sealing, and 1800 an upload). 50 senders each push once a
  second. Masks, a drop, parsers, 20 alert rules, an open Overview, the continuous backup and a
  queue are in use.
- ``pages``: under the same load, the time from the navigation until a page is complete in Chromium,
  as the median of REPEAT runs (3). FOLDER receives a screenshot of each page.

These variables describe the store:

- TOPICS: ``service`` (the default) for a topic per service, or ``one``.
- RATE: the lines per second (100).
- HOURS: the hours of that traffic (1). 24 hours are 2 GB. The pages show the last hour, and all.
- DAYS: the days of thin traffic before those hours (40). 0 skips the ageing.
- CORPUS: ``fleet`` (the default) is thirty generated services. Any other value is the path of a
  file, or of a folder with ``.log`` files, whose lines are repeated as often as necessary.
- KEEP: a folder that keeps the store. A later run with the same variables measures a copy of it.
- VICTORIALOGS: the path of the binary of VictoriaLogs. It receives the same pushes, an Overview,
  and the rules as queries every five seconds. It masks nothing, and syncs no request.

Memory is the proportional set size of all processes of a server, which counts shared pages once.
The run fails after a wrong answer or a failed rule, request or page, but not if it misses a goal.
"""

import logging
import os
import signal
import sys
import tempfile
import time
from collections import Counter
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import asdict

from tests.cluster.request_cost.versions import BenchmarkError
from tests.console.browser import chromium_program
from tools.benchmarks.report import Report
from tools.benchmarks.search.victoria_logs import victoria_logs_binary
from tools.benchmarks.server.ageing import prepare_store
from tools.benchmarks.server.load import Load
from tools.benchmarks.server.measurements import Measurements
from tools.benchmarks.server.pages import PageTimer
from tools.benchmarks.server.servers import running_servers
from tools.benchmarks.server.traffic import FLEET, Traffic
from tools.figures import integer, progress, selection

# In this time, a node finishes its start, or its workers start and its rules load their windows.
_SETTLING_S_MAX = 20


class _Options(NamedTuple):
    traffic: Traffic
    parts: list[str]
    seconds: int
    repeat: int
    peer_binary: str | None
    kept: Path | None
    screenshots: Path | None


def _options() -> _Options:
    """Read the variables. Exits or raises BenchmarkError if one is invalid."""
    traffic = Traffic(
        corpus=os.environ.get("CORPUS") or FLEET,
        topics=os.environ.get("TOPICS") or "service",
        rate=integer("RATE", 100),
        hours=integer("HOURS", 1),
        days=integer("DAYS", 40),
    )
    options = _Options(
        traffic,
        parts=selection("ONLY", ("searches", "steady", "pages")),
        seconds=integer("SECONDS", 120),
        repeat=integer("REPEAT", 3),
        peer_binary=victoria_logs_binary(os.environ),
        kept=_path("KEEP"),
        screenshots=_path("FOLDER"),
    )
    if traffic.topics not in ("one", "service"):
        sys.exit("TOPICS must be one or service")
    if min(traffic.rate, traffic.hours, options.seconds, options.repeat) < 1 or traffic.days < 0:
        sys.exit("RATE, HOURS, SECONDS and REPEAT must be at least 1, and DAYS at least 0")
    if "pages" in options.parts and not chromium_program():
        sys.exit("the part pages needs Chromium: install it, or set ONLY=searches,steady")
    return options


def _path(variable: str) -> Path | None:
    return Path(text).resolve() if (text := os.environ.get(variable)) else None


def _measure(options: _Options, folder: Path, report: Report, failures: list[str]) -> None:
    store = prepare_store(folder, options.traffic, options.peer_binary, options.kept)
    settling_s = min(_SETTLING_S_MAX, options.seconds)
    with (
        running_servers(folder, options.peer_binary, store.stopped_ms) as servers,
        ExitStack() as clients,
    ):
        measurements = Measurements(servers, report, failures)
        if "searches" in options.parts:
            measurements.at_rest(settling_s)
            with measurements.memory("during the searches"):
                measurements.searches(store)
        if options.parts == ["searches"]:
            return
        progress("starting the load")
        load = Load(servers, clients, failures)
        with measurements.memory("under the load"):
            load.start(options.traffic)
            time.sleep(settling_s)
            load.open_dashboards()
            if "steady" in options.parts:
                measurements.steady(load, options.seconds)
        if "pages" in options.parts:
            with measurements.memory("under the load and the pages"):
                timer = PageTimer(servers, options.screenshots, failures)
                timer.measure(options.traffic.hours, options.repeat, report)
        measurements.rules()


def main() -> int:
    """Run the measurements, and print the verdicts and the result line."""
    report = Report()
    failures: list[str] = []
    # Otherwise, every Overview would warn that some services have no levels.
    logging.getLogger("millstream").setLevel(logging.ERROR)
    # SIGTERM also stops the servers and removes their data.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        options = _options()
        with tempfile.TemporaryDirectory(prefix="millstream-bench-") as folder:
            _measure(options, Path(folder), report, failures)
    except BenchmarkError as error:
        sys.exit(str(error))
    finally:
        if report.columns:  # The figures of a long run are also useful if it fails.
            counts = Counter(failures)
            notes = (f"FAILED  {text} ({count}×)" for text, count in counts.items())
            report.print(*notes, **asdict(options.traffic), failures=counts)
    return int(bool(failures))


if __name__ == "__main__":
    sys.exit(main())
