"""One turn of a system: all measurements of its client libraries, on fresh servers."""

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


class Turn:
    """Runs one turn. ``results`` maps each library to its figures, and ``failures`` has a message
    for each measurement that failed."""

    def __init__(
        self,
        system: System,
        servers: Servers,
        packages: Path,
        records: int,
        seconds: int,
        reads: int,
    ) -> None:
        self._system = system
        self._servers = servers
        self._packages = packages
        self._records = records
        self._seconds = seconds
        self._reads = reads
        self._topics = 0
        self.results: dict[str, dict[str, float]] = {
            library.name: {} for library in system.libraries
        }
        self.failures: list[str] = []

    def measure(self) -> None:
        """Run all measurements."""
        libraries = self._system.libraries
        # Fresh servers are slow at first, those in Java most of all.
        self._produce_and_consume(libraries[0], warm=True)
        for library in libraries:
            self._produce_and_consume(library)
            self._latency(library, "page_cache")
        if self._servers.can_sync:
            self._servers.sync_writes()
            for library in libraries:
                self._latency(library, "fsync")
        for library in libraries:
            self._servers.restart_ended()
            if row := self._run(library, "gap", self._new_topic()):
                self._keep(library, gap_s=row["gap_s"])

    def _produce_and_consume(self, library: Library, *, warm: bool = False) -> None:
        topic = self._new_topic()
        produced = self._produce(library, "produce", topic, 100)
        if not produced:
            return
        records = int(produced["records"])
        reads = [self._run(library, "consume", topic, records=records) for _ in range(self._reads)]
        if warm:
            return
        self._keep(library, produce_per_s=produced["per_second"])
        if rates := [row["per_second"] for row in reads if row]:
            self._keep(library, consume_per_s=median(rates))
        if library.columns and (
            row := self._run(library, "consume-columns", topic, records=records)
        ):
            self._keep(library, consume_columns_per_s=row["per_second"])
        if library.bulk and (row := self._produce(library, "produce-bulk", self._new_topic(), 100)):
            self._keep(library, produce_bulk_per_s=row["per_second"])
        if row := self._produce(library, "produce", self._new_topic(), _KIB):
            self._keep(library, produce_1k_mb_per_s=row["per_second"] * _KIB / 1e6)

    def _produce(self, library: Library, workload: str, topic: str, size: int) -> dict[str, float]:
        records = self._records if size < _KIB else self._records // 5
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
        if row := self._run(library, "latency", topic, rate=_RATE, seconds=self._seconds):
            figures = {f"{mode}_p50_ms": row["p50_ms"], f"{mode}_p99_ms": row["p99_ms"]}
            self._keep(library, **figures, **{f"{mode}_cpu_us": row["cpu_us"]})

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
            row = run_client("peers.workload", workload, given)
        except RuntimeError as error:
            self.failures.append(f"{name} failed: {str(error).splitlines()[-1]}")
            progress(f"{name} failed:\n{error}")
            return {}
        figures = "  ".join(f"{key}={value:,.2f}" for key, value in row.items())
        progress(f"{name}  {figures}")
        return row

    def _keep(self, library: Library, **figures: float) -> None:
        self.results[library.name].update(figures)

    def _new_topic(self) -> str:
        self._topics += 1
        return f"bench{self._topics}"
