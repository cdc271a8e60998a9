"""``make bench NAME=peers``: compares Millstream with other systems, using the same records and
guarantees.

Variables:

- RECORDS: the number of 100 B records. Runs with 1 KiB records use a fifth as many.
- REPEAT: the number of runs. The median, the minimum and the maximum are printed.
- SECONDS: the duration of each latency run.
- READS: how often each run reads its records. The median is used.
- ONLY: the systems to compare, such as ``millstream,kafka``. ``millstream-kafka,kafka`` runs the
  same clients with the same settings against both.
- ROWS: the measurements to run, such as ``latency,latency-fsync``. The others are ``produce``,
  ``produce-bulk``, ``produce-1k``, ``produce-1k-bulk``, ``consume``, ``consume-1k``,
  ``consume-columns`` and ``gap``.
- BASELINE: a git revision. Its servers and its SDK are measured beside those of this checkout.
- PROGRAMS: a folder in which to keep the other systems' programs for the next run.

The systems take turns, each alone on the machine and with fresh servers. By default, everything is
installed into a temporary folder that is removed at the end. A system that cannot be installed is
skipped.
"""

import os
import signal
import sys
import tempfile
import time
from pathlib import Path

from tests.cluster.request_cost.versions import BenchmarkError, Version, unpack
from tools.benchmarks.peers.install import NotInstalledError, python_packages
from tools.benchmarks.peers.measures import MEASURES, advantages, rivals
from tools.benchmarks.peers.servers.peer import StartError
from tools.benchmarks.peers.systems import KAFKA_LIBRARIES, SYSTEMS, System
from tools.benchmarks.peers.turn import ROWS, Settings, Turn
from tools.benchmarks.report import Figures, table
from tools.figures import integer, print_result, progress, selection


class Comparison:
    """The systems that could be installed, and their results so far."""

    def __init__(self, programs: Path, settings: Settings, baseline: Version | None) -> None:
        self._programs = programs
        self._settings = settings
        self._baseline = baseline
        self.versions: dict[str, str] = {}
        # For each column of the table, the results of each measurement.
        self.figures: dict[str, dict[str, list[float]]] = {}
        self.notes: list[str] = []

    def install(self, key: str) -> None:
        """Install a system, or record why it cannot be installed."""
        system = SYSTEMS[key]
        progress(f"installing {system.name}")
        folder = self._programs / key
        folder.mkdir(parents=True, exist_ok=True)
        try:
            server = system.servers.install(folder)
            packages = python_packages(system.servers.packages, self._packages(key))
        except NotInstalledError as error:
            self.notes.append(f"{system.name} was skipped: {error}.")
            progress(self.notes[-1])
            return
        self.versions[key] = ", ".join([server, *packages])
        for side in self.sides(key):
            for library in side.libraries:
                self.figures[f"{side.name}, {library.name}"] = {}

    def sides(self, key: str) -> list[System]:
        """Return a system, followed by its baseline if it has one."""
        system = SYSTEMS[key]
        has_baseline = self._baseline and system.name == "Millstream"
        return [system, system.at(self._baseline)] if has_baseline else [system]

    def take_turn(self, key: str, system: System) -> None:
        """Measure one of the ``sides`` of a system once."""
        with tempfile.TemporaryDirectory(prefix=f"millstream-bench-{key}-") as folder:
            servers = system.servers(self._programs / key, Path(folder))
            turn = Turn(system, servers, self._packages(key), self._settings)
            progress(f"starting {system.name}")
            try:
                servers.start()
                turn.measure()
            except StartError as error:
                turn.failures.append(f"{system.name} failed to start: {error}")
            finally:
                servers.stop()
        self.notes += turn.failures
        for library, figures in turn.results.items():
            for measure, value in figures.items():
                runs = self.figures[f"{system.name}, {library}"].setdefault(measure, [])
                runs.append(value)

    def against_kafka(self) -> dict[str, Figures]:
        """Millstream's advantages, for each library that was measured on both."""
        return {
            library.name: advantages(ours, theirs)
            for library in KAFKA_LIBRARIES
            if (ours := self.figures.get(f"Millstream, {library.name}"))
            and (theirs := self.figures.get(f"Kafka, {library.name}"))
        }

    def against_baseline(self) -> dict[str, Figures]:
        """The advantages of this checkout, for each library that was measured on both versions."""
        return {
            library.name: factors
            for system, *baselines in map(self.sides, self.versions)
            for baseline in baselines
            for library in system.libraries
            if (
                factors := advantages(
                    self.figures[f"{system.name}, {library.name}"],
                    self.figures[f"{baseline.name}, {library.name}"],
                )
            )
        }

    def against_rivals(self) -> dict[str, Figures]:
        """The advantages of Millstream's own clients over the peers that they are held to."""
        return {
            f"{library.name} against {rival}": factors
            for rival, theirs in rivals(self.figures).items()
            for library in SYSTEMS["millstream"].libraries
            if (factors := advantages(self.figures.get(f"Millstream, {library.name}", {}), theirs))
        }

    def _packages(self, key: str) -> Path:
        return self._programs / f"{key}-python"


def main() -> int:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # Exit normally, to stop all servers.
    records = integer("RECORDS", 1_000_000)
    repeat = integer("REPEAT", 3)
    seconds = integer("SECONDS", 5)
    reads = integer("READS", 1)
    chosen = selection("ONLY", SYSTEMS)
    settings = Settings(frozenset(selection("ROWS", ROWS)), records, seconds, reads)
    begin = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="millstream-bench-programs-") as folder:
        programs = Path(os.environ.get("PROGRAMS") or folder).absolute()
        revision = os.environ.get("BASELINE")
        try:
            baseline = unpack(revision, Path(folder)) if revision else None
        except BenchmarkError as error:
            sys.exit(str(error))
        comparison = Comparison(programs, settings, baseline)
        for key in chosen:
            comparison.install(key)
        for _ in range(repeat):
            for key in comparison.versions:
                for system in comparison.sides(key):
                    comparison.take_turn(key, system)
    print(table(comparison.figures, MEASURES))
    if against_kafka := comparison.against_kafka():
        print("\nThe same clients on both systems (above 1, Millstream is better than Kafka):\n")
        print(table(against_kafka, MEASURES))
    if against_rivals := comparison.against_rivals():
        print("\nMillstream's own clients against its peers (above 1, Millstream is better):\n")
        print(table(against_rivals, MEASURES))
    if against_baseline := comparison.against_baseline():
        print(f"\nThis checkout against {revision} (above 1, this checkout is better):\n")
        print(table(against_baseline, MEASURES))
    print("\n" + "; ".join(comparison.versions.values()))
    for note in comparison.notes:
        print(note)
    print_result(
        {
            "records": records,
            "repeat": repeat,
            "reads": reads,
            "versions": comparison.versions,
            "notes": comparison.notes,
            "figures": comparison.figures,
            "against_kafka": against_kafka,
            "against_rivals": against_rivals,
            "baseline": revision,
            "against_baseline": against_baseline,
            "seconds": round(time.monotonic() - begin, 1),
        }
    )
    return 0


if __name__ == "__main__":
    sys.exit(main())
