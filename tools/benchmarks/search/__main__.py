"""``make bench NAME=search``: measures one node as a log store, and says which goals it meets.

ONLY selects parts, separated by commas. The default is ``store``.

- ``store``: disk use, loading and searches with default settings, beside grep. If VICTORIALOGS
  names the binary of VictoriaLogs, it gets a column too.
- ``explore``: the first screen of Grafana's Explore, for produced and for pushed lines.
- ``sealing``: a producer's latency while topics are sealed, and a consumer's rate afterwards.
- ``trickle``: the sealed size of one-line batches.
- ``growth``: memory and searches while the logs grow tenfold. Its goals are for MEGABYTES=10000.
- ``speed``: the command line beside grep and jq, recent lines, batch formats, and the effect of
  searches on a producer.
- ``scaling``: searches with many hits and partitions.

Other variables are MEGABYTES (the size of the logs), REPEAT (the runs per median) and SECONDS (the
time per producer latency). A part needs temporary disk space of up to 2.5 times MEGABYTES, plus
700 MB. The run fails if a search returns a wrong result, but not if it misses a goal.

With BASELINE, a git revision, it instead compares the CPU time of loading and searching with that
version's. CORPUS then names a file of lines to use in place of the generated ones.
"""

import os
import shutil
import signal
import sys
import tempfile
from functools import partial
from pathlib import Path

from tests.cluster.request_cost.versions import BenchmarkError, unpack
from tools.benchmarks.report import Report
from tools.benchmarks.search.baseline import FileLines, compare_with
from tools.benchmarks.search.explore import measure_explore
from tools.benchmarks.search.growth import measure_growth
from tools.benchmarks.search.lines import Lines, count_in
from tools.benchmarks.search.loading import Records
from tools.benchmarks.search.scaling import measure_scaling
from tools.benchmarks.search.sealing import measure_sealing, measure_trickle
from tools.benchmarks.search.speed import measure_speed
from tools.benchmarks.search.store import measure_store
from tools.benchmarks.search.timing import WrongHitsError
from tools.figures import integer, selection

_MEGABYTES_MIN = 50
_PROGRAMS = {"store": ("grep",), "speed": ("bash", "grep", "jq")}
# The unsealed topic is smaller than the log topic, because its searches parse many lines.
_UNSEALED_SHARE = 5


def _compare(revision: str, megabytes: int, repeat: int) -> None:
    report = Report()
    logs: Records = Lines(count_in(megabytes))
    unsealed: Records = Lines(count_in(megabytes / _UNSEALED_SHARE))
    if corpus := os.environ.get("CORPUS"):
        logs = unsealed = FileLines(Path(corpus))
        megabytes = round(Path(corpus).stat().st_size / 1e6)
    with tempfile.TemporaryDirectory(prefix="millstream-bench-") as folder:
        compare_with(unpack(revision, Path(folder)), logs, unsealed, repeat, report)
    report.print(megabytes=megabytes, baseline=revision, repeat=repeat)


def _measure(megabytes: int, repeat: int, seconds: int) -> None:
    victoria_logs = os.environ.get("VICTORIALOGS")
    if victoria_logs and not shutil.which(victoria_logs):
        sys.exit(f"VICTORIALOGS: {victoria_logs} is not an executable file")
    report = Report()
    parts = {
        "store": partial(measure_store, megabytes, repeat, victoria_logs, report),
        "explore": partial(measure_explore, megabytes, repeat, report),
        "sealing": partial(measure_sealing, megabytes, repeat, seconds, report),
        "trickle": partial(measure_trickle, megabytes, report),
        "growth": partial(measure_growth, megabytes, repeat, report),
        "speed": partial(measure_speed, megabytes, repeat, seconds, report),
        "scaling": partial(measure_scaling, report),
    }
    chosen = selection("ONLY", parts) if os.environ.get("ONLY") else ["store"]
    needed = {program for name in chosen for program in _PROGRAMS.get(name, ())}
    if missing := sorted(program for program in needed if not shutil.which(program)):
        sys.exit(f"this benchmark needs {' and '.join(missing)}")
    for name in chosen:
        parts[name]()
    report.print(megabytes=megabytes, lines=count_in(megabytes), repeat=repeat)


def main() -> None:
    """Run the measurements, and print the verdicts and the result line."""
    megabytes, seconds = integer("MEGABYTES", 1000), integer("SECONDS", 10)
    repeat = integer("REPEAT", 3)
    if megabytes < _MEGABYTES_MIN or seconds < 1 or repeat < 1:
        sys.exit(f"MEGABYTES must be at least {_MEGABYTES_MIN}, and SECONDS and REPEAT at least 1")
    # SIGTERM also stops the node and removes its gigabytes of data.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        if revision := os.environ.get("BASELINE"):
            _compare(revision, megabytes, repeat)
        else:
            _measure(megabytes, repeat, seconds)
    except (BenchmarkError, WrongHitsError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
