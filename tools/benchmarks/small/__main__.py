"""``make bench NAME=small``: compares the cost of small requests with that in an earlier version.

Variables:

- BASELINE: the git revision to compare with. The default is release 0.2.0.
- ONLY: the parts to run, such as ``calls,cpu``. The others are ``connections``, ``logs`` and
  ``pipe``.
- REPEAT: the number of runs. The median, the minimum and the maximum are printed.
- SECONDS: the duration of each run.
- MEGABYTES: the size of the topics that ``pipe`` reads.
- FUNCTIONS: ``calls`` lists this many files and functions with the most calls.
- KAFKA: 1 adds a Kafka broker to ``connections``. This needs Java and Maven.
- PROGRAMS: a folder in which to keep Kafka for the next run, as for ``make bench NAME=peers``.
- VICTORIALOGS: the path of the binary of VictoriaLogs, which gets a column in ``logs``.

The runs alternate between the two versions, so that changes in the machine's speed affect both.
A ratio is the median of this checkout divided by the median of the baseline.
"""

import os
import signal
import sys
import tempfile
import time
from pathlib import Path

from millstream_server.local_cluster.supervisor import ClusterStartError
from tests.cluster.request_cost.versions import BenchmarkError, unpack
from tools.benchmarks.peers.install import NotInstalledError
from tools.benchmarks.peers.servers.kafka import KafkaServers
from tools.benchmarks.peers.servers.peer import StartError
from tools.benchmarks.search.victoria_logs import victoria_logs_binary
from tools.benchmarks.small import calls, connections, cpu, logs, pipe
from tools.benchmarks.small.comparison import Comparison
from tools.figures import integer, print_result, progress

_RELEASE = "27fb9a8"
_PARTS = {"calls": calls, "cpu": cpu, "connections": connections, "logs": logs, "pipe": pipe}


def _positive(name: str, default: int) -> int:
    text = os.environ.get(name) or str(default)
    if not text.isdecimal() or not int(text):
        raise BenchmarkError(f"{name} must be a positive integer, not {text}")
    return int(text)


def _compare(folder: Path) -> None:
    begin = time.monotonic()
    chosen = (os.environ.get("ONLY") or ",".join(_PARTS)).split(",")
    if unknown := set(chosen) - set(_PARTS):
        raise BenchmarkError(f"ONLY: unknown {', '.join(unknown)}; known: {', '.join(_PARTS)}")
    programs = Path(os.environ.get("PROGRAMS") or folder).absolute()
    comparison = Comparison(
        repeat=_positive("REPEAT", 5),
        seconds=_positive("SECONDS", 2),
        megabytes=_positive("MEGABYTES", 100),
        functions=integer("FUNCTIONS", 0),
        kafka=programs / "kafka" if integer("KAFKA", 0) and "connections" in chosen else None,
        victoria_logs=victoria_logs_binary(os.environ),
        baseline=unpack(os.environ.get("BASELINE") or _RELEASE, folder),
    )
    if comparison.kafka:
        progress("installing Kafka")
        comparison.notes.append(f"The Kafka column is {KafkaServers.install(comparison.kafka)}.")
    titles = {}
    for name in chosen:
        progress(f"measuring {name}")
        _PARTS[name].measure(comparison)
        titles |= _PARTS[name].TITLES
    print(comparison.table(titles), *comparison.notes, sep="\n\n")
    print_result(
        {
            "baseline": comparison.baseline.name,
            "repeat": comparison.repeat,
            "figures": comparison.results(),
            "seconds": round(time.monotonic() - begin, 1),
        }
    )


def main() -> int:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # Exit normally, to stop all servers.
    with tempfile.TemporaryDirectory(prefix="millstream-bench-") as folder:
        try:
            _compare(Path(folder))
        except (BenchmarkError, ClusterStartError, NotInstalledError, StartError) as error:
            print(error, file=sys.stderr)
            return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
