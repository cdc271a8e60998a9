"""``make bench NAME=transactions``: measures what transactions cost, on Millstream and on Kafka.

Variables:

- REPEAT: the number of turns of each system. The median, the minimum and the maximum are printed.
- SECONDS: the duration of each measurement.
- ONLY: the systems to measure, of ``millstream`` (the Python SDK), ``millstream-kafka``
  (confluent-kafka on Millstream) and ``kafka``.
- PROGRAMS: a folder in which to keep Kafka and its client for the next run, as for
  ``make bench NAME=peers``.

The systems take turns. All servers keep running, so that Kafka's stay warm. The exit status is 1 if
a system could not be installed or a measurement failed.
"""

import os
import signal
import sys
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import count, product
from pathlib import Path

from tools.benchmarks.client_process import run_client
from tools.benchmarks.peers.install import NotInstalledError, python_packages
from tools.benchmarks.peers.systems import SYSTEMS
from tools.benchmarks.report import Report
from tools.benchmarks.transactions.goals import COLUMNS, MODES, add_goals, title
from tools.figures import integer, progress, selection

_CLIENTS = {
    "millstream": "millstream_blocking",
    "millstream-kafka": "kafka_confluent",
    "kafka": "kafka_confluent",
}
_WARM_UP_CLIENTS = 6


class System:
    """The running servers of one column of the table. Its methods raise RuntimeError if a server or
    a client fails."""

    def __init__(self, key: str, programs: Path, stack: ExitStack) -> None:
        """Install and start the servers, which ``stack`` stops. Also raises NotInstalledError."""
        self.key = key
        self._packages = programs / f"{key}-python"
        self._topics = count(1)
        kind = SYSTEMS[key].servers
        progress(f"starting {COLUMNS[key]}")
        (programs / key).mkdir(parents=True, exist_ok=True)
        client = python_packages(kind.packages, self._packages)[:1]
        self.version = ", ".join([kind.install(programs / key), *client])
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix=f"millstream-bench-{key}-"))
        self.servers = kind(programs / key, Path(folder))
        stack.callback(self.servers.stop)
        self.servers.start()

    def warm_up(self, seconds: float) -> None:
        """Run both workloads. The JVM needs thousands of transactions to compile its hot code."""
        self.run("throughput", seconds / 2, "warm-up")
        duration_s = (self.servers.warm_up_runs - 1) * seconds * 1.5
        with ThreadPoolExecutor(_WARM_UP_CLIENTS) as pool:
            clients = range(_WARM_UP_CLIENTS if duration_s else 0)
            list(pool.map(lambda _: self.run("latency", duration_s, "warm-up"), clients))

    def run(self, workload: str, seconds: float, label: str) -> dict[str, float]:
        """Run a workload on a new topic, and return its figures."""
        parameters = {
            "client": _CLIENTS[self.key],
            "packages": str(self._packages),
            "connection": self.servers.connection,
            "sessions": self.servers.sessions(),
            "topic": f"bench{next(self._topics)}",
            "seconds": seconds,
        }
        progress(f"{COLUMNS[self.key]}, {label}: {workload}")
        return run_client("transactions.workload", workload, parameters)


def _measure(
    systems: list[System], repeat: int, seconds: int, report: Report, failures: list[str]
) -> None:
    for mode in MODES:
        for system in systems if mode == "fsync" else ():
            system.servers.sync_writes()
        for workload, _, system in product(("latency", "throughput"), range(repeat), systems):
            with _noting_failure(system.key, failures):
                for name, value in system.run(workload, seconds, mode).items():
                    report.add(title(mode, name), value, column=COLUMNS[system.key])


@contextmanager
def _noting_failure(key: str, failures: list[str]) -> Iterator[None]:
    try:
        yield
    except (NotInstalledError, RuntimeError) as error:
        progress(str(error))
        failures.append(f"{COLUMNS[key]} failed: {str(error).splitlines()[-1]}")


def main() -> int:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # Exit normally, to stop all servers.
    repeat, seconds = integer("REPEAT", 3), integer("SECONDS", 2)
    report = Report()
    systems: list[System] = []
    failures: list[str] = []
    with ExitStack() as stack:
        folder = stack.enter_context(
            tempfile.TemporaryDirectory(prefix="millstream-bench-programs-")
        )
        programs = Path(os.environ.get("PROGRAMS") or folder).absolute()
        for key in selection("ONLY", COLUMNS):
            with _noting_failure(key, failures):
                system = System(key, programs, stack)
                system.warm_up(seconds)
                systems.append(system)
        _measure(systems, repeat, seconds, report, failures)
    versions = {system.key: system.version for system in systems}
    add_goals(report)
    report.print(*versions.values(), *failures, repeat=repeat, versions=versions, failures=failures)
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
