"""Compares the CPU time of searches with that of an earlier version, on the same JSON lines."""

import statistics
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from millstream import search_counts
from millstream_server.local_cluster import LocalCluster
from tests.cluster.request_cost.versions import CHECKOUT, Version, broker_pids, create_topic
from tools.benchmarks.report import Report
from tools.benchmarks.search.lines import FIELD_QUERY, RARE_LITERAL
from tools.benchmarks.search.loading import Records, send
from tools.benchmarks.search.timing import WrongHitsError, cpu_seconds_with_workers
from tools.figures import progress

_TOPIC = "compared"
_TURNS_PER_RUN = 3
# Each query, and how many times the baseline's CPU time it may take.
_RATIOS_MAX = {
    RARE_LITERAL: 1,
    "deadlock": 1,
    "level>=error": 2,
    "status>=500": 2,
    "status=500": 2,
    "service=payments": 2,
    FIELD_QUERY: 2,
}


def lines_of(path: Path, timestamp_ms: int) -> Records:
    """Yield the lines of a file as records."""
    with path.open("rb") as file:
        yield from ((timestamp_ms, line.rstrip(b"\n")) for line in file)


def compare_with(
    baseline: Version, records: Callable[[], Records], repeat: int, report: Report
) -> None:
    """Count the hits of each query with both versions in turns. Raises WrongHitsError if this
    checkout finds fewer."""
    with ExitStack() as stack:
        clusters = {}
        for version in (baseline, CHECKOUT):
            progress(f"writing the lines for {version.name}")
            cluster = clusters[version] = stack.enter_context(version.cluster(1))
            create_topic(cluster, _TOPIC)
            send(cluster.bootstrap_servers, _TOPIC, records())
        for query, ratio_max in _RATIOS_MAX.items():
            # These first runs also start the workers.
            expected, found = (_count(cluster, query) for cluster in clusters.values())
            if found < expected:
                raise WrongHitsError(f"{query}: {found} hits instead of {expected}")
            turns = [
                [_cpu_ms(cluster, query) for cluster in clusters.values()]
                for _ in range(_TURNS_PER_RUN * repeat)
            ]
            for version, runs_ms in zip(clusters, zip(*turns, strict=True), strict=True):
                report.add(f"{query} ({found:,} hits), CPU ms", *runs_ms, column=version.name)
            ratio = statistics.median(ours / theirs for theirs, ours in turns)
            report.at_most(f"{query}, times the CPU time of {baseline.name}", ratio, ratio_max)


def _count(cluster: LocalCluster, query: str) -> int:
    groups = search_counts(_TOPIC, query, bootstrap_servers=cluster.bootstrap_servers)
    return sum(group.count for group in groups)


def _cpu_ms(cluster: LocalCluster, query: str) -> float:
    [pid] = broker_pids(cluster)
    before_s = cpu_seconds_with_workers(pid)
    _count(cluster, query)
    return 1000 * (cpu_seconds_with_workers(pid) - before_s)
