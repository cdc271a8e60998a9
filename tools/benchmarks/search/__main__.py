"""``make bench NAME=search``: measures one node as a log store, and says which goals it meets.

ONLY selects parts, separated by commas. The default is ``store``, and also ``rate`` if the lines
are pushed.

- ``store``: the disk use, CPU time and memory to load a day's logs with default settings, and the
  searches of a person on call, in sealed and in unsealed lines.
- ``rate``: the highest sustained rate of pushed lines at which sealing keeps up.
- ``policies``: the CPU time to load the logs with five masks and five drops, and without them.
- ``replicas``: the CPU time of three brokers to load the logs with one replica and with three, and
  to add two replicas afterwards.

These variables apply to those four parts:

- CORPUS: ``fleet`` (the default) is thirty services that write nginx, Java, Python, PostgreSQL,
  logfmt, klog, syslog, Redis and JSON lines. ``json`` is uniform JSON lines, which a producer
  sends. Any other value is the path of a file, or of a folder with ``.log`` files. These are loaded
  in full, whatever MEGABYTES is.
- SENDER: ``loki`` (the default), ``otlp``, or for the fleet also ``ship``.
- BATCH: the lines per request. The default is 200.
- TOPICS: ``one`` (the default), or ``service`` for a topic per service.
- PARSERS: the number of user-defined parsers for the fleet. The first six match almost half of its
  lines. The default is 0, and a baseline has none.
- BASELINE: a git revision, from version 0.4.0 on, which gets a column of its own.
- VICTORIALOGS: the path of the binary of VictoriaLogs, which gets a column in ``store``.

The part ``parsers`` compares users' parsers with the built-in formats on the fleet's lines, for
counts and for sealing. Of the variables, only REPEAT applies to it.

The part ``panels`` compares the CPU time of LogQL's ``json``, ``pattern`` and ``regexp`` with that
of the same native searches, on an hour of the fleet's lines, which is MEGABYTES / 24.

The part ``traces`` loads and seals 1,000 spans for each of MEGABYTES, compares their cost with that
of as many bytes of OTLP logs, and opens a usual trace and one of 10,000 spans.

The other parts always use uniform JSON lines:

- ``explore``: the first screen of Grafana's Explore, for produced and for pushed lines.
- ``sealing``: a producer's latency while topics are sealed, and a consumer's rate afterwards.
- ``trickle``: the sealed size of one-line batches.
- ``growth``: memory and searches while the logs grow tenfold. Its goals are for MEGABYTES=10000.
- ``speed``: the command line beside grep and jq, recent lines, batch formats, and the effect of
  searches on a producer.
- ``scaling``: searches with many hits and partitions.
- ``sql``: the rate and the peak memory of ``millstream sql``, on a tenth of the lines and on all.

Other variables are MEGABYTES (the size of the logs), REPEAT (the runs per median) and SECONDS (the
time per producer latency). A part needs temporary disk space of up to 4 times MEGABYTES, plus
700 MB. The run fails if a search returns a wrong result, but not if it misses a goal.
"""

import os
import shutil
import signal
import sys
import tempfile
from functools import partial
from pathlib import Path

from tests.cluster.request_cost.versions import BenchmarkError
from tools.benchmarks.report import Report
from tools.benchmarks.search.comparison import Comparison
from tools.benchmarks.search.explore import measure_explore
from tools.benchmarks.search.growth import measure_growth
from tools.benchmarks.search.panels import measure_panels
from tools.benchmarks.search.parser_cost import measure_parsers
from tools.benchmarks.search.scaling import measure_scaling
from tools.benchmarks.search.sealing import measure_sealing, measure_trickle
from tools.benchmarks.search.speed import measure_speed
from tools.benchmarks.search.sql import measure_sql
from tools.benchmarks.search.timing import WrongHitsError
from tools.benchmarks.search.traces import measure_traces
from tools.figures import integer, selection

_COMPARING_PARTS = ("store", "rate", "policies", "replicas")
# The other parts load only fractions of the size.
_MEGABYTES_MIN = 50
_PROGRAMS = {"store": ("grep",), "speed": ("bash", "grep", "jq")}


def _measure(megabytes: int, repeat: int, seconds: int, folder: Path) -> None:
    report = Report()
    comparison = Comparison(os.environ, megabytes, folder)
    parts = {
        "store": partial(comparison.measure_store, repeat, report),
        "rate": partial(comparison.measure_rate, report),
        "policies": partial(comparison.measure_policies, repeat, report),
        "replicas": partial(comparison.measure_replicas, report),
        "parsers": partial(measure_parsers, repeat, report),
        "panels": partial(measure_panels, megabytes, repeat, report),
        "explore": partial(measure_explore, megabytes, repeat, report),
        "sealing": partial(measure_sealing, megabytes, repeat, seconds, report),
        "trickle": partial(measure_trickle, megabytes, report),
        "growth": partial(measure_growth, megabytes, repeat, report),
        "speed": partial(measure_speed, megabytes, repeat, seconds, report),
        "scaling": partial(measure_scaling, report),
        "sql": partial(measure_sql, megabytes, report),
        "traces": partial(measure_traces, megabytes, repeat, folder, report),
    }
    if os.environ.get("ONLY"):
        chosen = selection("ONLY", parts)
    else:
        chosen = ["store", "rate"] if comparison.is_pushed else ["store"]
    if "rate" in chosen and not comparison.is_pushed:
        sys.exit("ONLY: rate needs pushed lines, so neither CORPUS=json nor SENDER=ship")
    if megabytes < _MEGABYTES_MIN and set(chosen).difference(_COMPARING_PARTS):
        exempt = ", ".join(_COMPARING_PARTS)
        sys.exit(f"MEGABYTES must be at least {_MEGABYTES_MIN}, except for {exempt}")
    needed = {program for name in chosen for program in _PROGRAMS.get(name, ())}
    if missing := sorted(program for program in needed if not shutil.which(program)):
        sys.exit(f"this benchmark needs {' and '.join(missing)}")
    try:
        for name in chosen:
            parts[name]()
    finally:
        if report.columns:  # The figures of a long run are also useful if it fails.
            report.print(**{"megabytes": megabytes, "repeat": repeat, **comparison.details})


def main() -> None:
    """Run the measurements, and print the verdicts and the result line."""
    megabytes = integer("MEGABYTES", 1000)
    seconds = integer("SECONDS", 10)
    repeat = integer("REPEAT", 3)
    if min(megabytes, seconds, repeat) < 1:
        sys.exit("MEGABYTES, SECONDS and REPEAT must be at least 1")
    # SIGTERM also stops the node and removes its gigabytes of data.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with tempfile.TemporaryDirectory(prefix="millstream-bench-") as folder:
            _measure(megabytes, repeat, seconds, Path(folder))
    except (BenchmarkError, WrongHitsError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
