"""One turn of a system: all measurements of its client libraries, on fresh servers."""

from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import Any

from tools.benchmarks.client_process import run_client
from tools.benchmarks.peers.servers.peer import Servers
from tools.benchmarks.peers.systems import Library, System
from tools.figures import progress

_RATE = 1000
# A slow client sends fewer records.
_PRODUCE_SECONDS_MAX = 5
_KIB = 1024
# The measurements that can be selected. Most of them fill several rows of the table.
ROWS = (
    "latency",
    "latency-fsync",
    "produce",
    "produce-bulk",
    "produce-1k",
    "produce-1k-bulk",
    "consume",
    "consume-1k",
    "consume-columns",
    "gap",
)


@dataclass(frozen=True)
class Settings:
    """What to measure, and for how long. The fields are the variables of
    ``make bench NAME=peers``."""

    rows: frozenset[str]
    records: int
    seconds: int
    reads: int


class Turn:
    """Runs one turn. ``results`` maps each library to its figures, and ``failures`` has a message
    for each measurement that failed."""

    def __init__(
        self, system: System, servers: Servers, packages: Path, settings: Settings
    ) -> None:
        self._system = system
        self._servers = servers
        self._packages = packages
        self._settings = settings
        self._topics = 0
        self.results: dict[str, dict[str, float]] = {
            library.name: {} for library in system.libraries
        }
        self.failures: list[str] = []

    def measure(self) -> None:
        """Run the selected measurements."""
        rows = self._settings.rows
        libraries = [library for library in self._system.libraries if not library.only_bulk]
        # Fresh servers are slow at first, those in Java most of all.
        for _ in range(self._servers.warm_up_runs):
            self._produce_and_consume(libraries[0], warm=True)
        for library in libraries if rows & {"produce", "consume", "consume-columns"} else ():
            self._produce_and_consume(library)
        for library in libraries if rows & {"produce-1k", "consume-1k"} else ():
            self._produce_and_consume_large(library)
        for library in self._system.libraries:
            if library.bulk:
                self._produce_in_bulk(library)
        for library in libraries if "latency" in rows else ():
            self._latency(library, "page_cache")
        if self._servers.can_sync and rows & {"latency-fsync", "gap"}:
            self._servers.sync_writes()
            for library in libraries if "latency-fsync" in rows else ():
                self._latency(library, "fsync")
        for library in libraries if "gap" in rows else ():
            self._servers.restart_ended()
            if row := self._run(library, "gap", self._new_topic()):
                self._keep(library, gap_s=row["gap_s"])

    def _produce_and_consume(self, library: Library, *, warm: bool = False) -> None:
        topic, rows = self._new_topic(), self._settings.rows
        produced = self._produce(library, "produce", topic, 100)
        if not produced:
            return
        records = int(produced["records"])
        consumed = self._consume(library, topic, records) if "consume" in rows else {}
        if warm:
            return
        self._keep_with_cpu(library, "produce", produced, per_s=produced["per_second"])
        if consumed:
            self._keep_with_cpu(library, "consume", consumed, per_s=consumed["per_second"])
        in_columns = library.columns and "consume-columns" in rows
        if in_columns and (row := self._run(library, "consume-columns", topic, records=records)):
            self._keep(library, consume_columns_per_s=row["per_second"])

    def _produce_and_consume_large(self, library: Library) -> None:
        topic = self._new_topic()
        if not (row := self._produce(library, "produce", topic, _KIB)):
            return
        self._keep_with_cpu(library, "produce_1k", row, mb_per_s=row["per_second"] * _KIB / 1e6)
        wanted = "consume-1k" in self._settings.rows
        if wanted and (row := self._consume(library, topic, int(row["records"]))):
            self._keep_with_cpu(library, "consume_1k", row, mb_per_s=row["per_second"] * _KIB / 1e6)

    def _produce_in_bulk(self, library: Library) -> None:
        for name, size, measure, scale in (
            ("produce-bulk", 100, "produce_bulk_per_s", 1),
            ("produce-1k-bulk", _KIB, "produce_1k_bulk_mb_per_s", _KIB / 1e6),
        ):
            wanted = name in self._settings.rows
            if wanted and (row := self._produce(library, "produce-bulk", self._new_topic(), size)):
                self._keep(library, **{measure: row["per_second"] * scale})

    def _consume(self, library: Library, topic: str, records: int) -> dict[str, float]:
        """Read a topic repeatedly. Returns the median of each figure, or nothing if all failed."""
        reads = [
            row
            for _ in range(self._settings.reads)
            if (row := self._run(library, "consume", topic, records=records))
        ]
        return {name: median(row[name] for row in reads) for name in reads[0]} if reads else {}

    def _produce(self, library: Library, workload: str, topic: str, size: int) -> dict[str, float]:
        records = self._settings.records // (1 if size < _KIB else 5)
        return self._run(
            library,
            workload,
            topic,
            records=records,
            size=size,
            seconds_max=_PRODUCE_SECONDS_MAX,
        )

    def _latency(self, library: Library, mode: str) -> None:
        topic = self._new_topic()
        if row := self._run(library, "latency", topic, rate=_RATE, seconds=self._settings.seconds):
            self._keep_with_cpu(library, mode, row, p50_ms=row["p50_ms"], p99_ms=row["p99_ms"])

    def _run(
        self, library: Library, workload: str, topic: str, **parameters: Any
    ) -> dict[str, float]:
        """Run a workload and return its row, which is empty if the workload failed."""
        given = {
            "client": library.module,
            "packages": str(self._packages),
            "connection": self._servers.connection,
            "sessions": self._servers.sessions(),
            "topic": topic,
            **parameters,
        }
        name = f"{self._system.name}, {library.name}: {workload}"
        try:
            row = run_client("peers.workload", workload, given, self._servers.millstream.python)
        except RuntimeError as error:
            self.failures.append(f"{name} failed: {str(error).splitlines()[-1]}")
            progress(f"{name} failed:\n{error}")
            return {}
        figures = "  ".join(f"{key}={value:,.2f}" for key, value in row.items())
        progress(f"{name}  {figures}")
        return row

    def _keep(self, library: Library, **figures: float) -> None:
        self.results[library.name].update(figures)

    def _keep_with_cpu(
        self, library: Library, prefix: str, row: dict[str, float], **figures: float
    ) -> None:
        """Keep figures and the row's CPU times, under names that begin with ``prefix``."""
        figures |= {name: row[name] for name in ("client_cpu_us", "servers_cpu_us")}
        self._keep(library, **{f"{prefix}_{name}": value for name, value in figures.items()})

    def _new_topic(self) -> str:
        self._topics += 1
        return f"bench{self._topics}"
