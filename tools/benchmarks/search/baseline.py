"""Compares the CPU time of loading and searching with that of an earlier version."""

import statistics
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from millstream import search_counts
from millstream_server.local_cluster import LocalCluster
from millstream_server.local_cluster.plan import DATA_FOLDER
from tests.cluster.request_cost.versions import CHECKOUT, Version, broker_pids
from tools.benchmarks.report import Report
from tools.benchmarks.search.lines import BUCKET_MS, FIELD_QUERY, RARE_LITERAL
from tools.benchmarks.search.loading import Records, send
from tools.benchmarks.search.nodes import new_topic, wait_for_sealing
from tools.benchmarks.search.timing import WrongHitsError, cpu_seconds_with_workers
from tools.figures import progress

_SEALED, _UNSEALED = "logs", "unsealed"
_TURNS_PER_RUN = 3
# A slow query gets fewer turns.
_SECONDS_PER_RUN = 5
# These goals are multiples of the CPU time of version 0.3.0, which does not seal.
_LOADING_RATIO_MAX = 8
_HISTOGRAM_RATIO_MAX = 1 / 3
_RATIOS_MAX = {
    # The index cannot help these queries.
    (_SEALED, "7f3a"): 2.5,
    (_SEALED, "error"): 2.5,
    (_SEALED, 'message~"[a-z]{12}"'): 2.5,
    (_UNSEALED, "5be07c41d9a3f268"): 1,
    (_UNSEALED, RARE_LITERAL): 1,
    (_UNSEALED, "level>=error"): 2,
    (_UNSEALED, "status>=500"): 2,
    (_UNSEALED, "status=500"): 2,
    (_UNSEALED, "service=payments"): 2,
    (_UNSEALED, FIELD_QUERY): 2,
}


class FileLines:
    """The lines of a file, as records with the current time."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._timestamp_ms = time.time_ns() // 1_000_000

    def __iter__(self) -> Iterator[tuple[int, bytes]]:
        with self._path.open("rb") as file:
            yield from ((self._timestamp_ms, line.rstrip(b"\n")) for line in file)


def compare_with(
    baseline: Version, logs: Records, unsealed: Records, repeat: int, report: Report
) -> None:
    """Load a log topic and another topic into both versions, and count the hits of each query in
    turns. Raises WrongHitsError if this checkout finds fewer."""
    with ExitStack() as stack:
        clusters, loading_s = {}, []
        for version in (baseline, CHECKOUT):
            progress(f"writing the lines for {version.name}")
            cluster = clusters[version] = stack.enter_context(version.cluster(1))
            address, [broker] = cluster.bootstrap_servers, cluster.plan.with_role("broker")
            before_s = _cpu_s(cluster)
            send(address, new_topic(address, _SEALED), logs)
            wait_for_sealing(broker.folder / DATA_FOLDER, broker.admin_port)
            loading_s.append(_cpu_s(cluster) - before_s)
            report.add("loading, CPU seconds", loading_s[-1], column=version.name)
            send(address, new_topic(address, _UNSEALED), unsealed)
            _count(cluster, _SEALED, RARE_LITERAL)  # This starts the workers.
        times = f"times the CPU time of {baseline.name}"
        report.at_most(f"loading, {times}", loading_s[1] / loading_s[0], _LOADING_RATIO_MAX)
        for (topic, query), ratio_max in _RATIOS_MAX.items():
            name = f"{topic}: {query}"
            ratio = _ratio(name, clusters, repeat, report, topic=topic, query=query)
            report.at_most(f"{name}, {times}", ratio, ratio_max)
        name = f"{_UNSEALED}: histogram by level"
        ratio = _ratio(name, clusters, repeat, report, topic=_UNSEALED, by="level", every=BUCKET_MS)
        report.at_most(f"{name}, {times}", ratio, _HISTOGRAM_RATIO_MAX)


def _ratio(
    name: str, clusters: Mapping[Version, LocalCluster], repeat: int, report: Report, **search: Any
) -> float:
    turns, deadline_s = [], time.monotonic() + _SECONDS_PER_RUN * repeat
    for _ in range(_TURNS_PER_RUN * repeat):
        (expected, their_ms), (found, our_ms) = (
            _count(cluster, **search) for cluster in clusters.values()
        )
        if found < expected:
            raise WrongHitsError(f"{name}: {found} hits instead of {expected}")
        turns.append((their_ms, our_ms))
        if time.monotonic() > deadline_s:
            break
    for version, runs_ms in zip(clusters, zip(*turns, strict=True), strict=True):
        report.add(f"{name} ({found:,} hits), CPU ms", *runs_ms, column=version.name)
    return statistics.median(ours / theirs for theirs, ours in turns)


def _count(cluster: LocalCluster, topic: str, query: str = "", **options: Any) -> tuple[int, float]:
    """Return the number of hits, and the CPU time in milliseconds."""
    before_s = _cpu_s(cluster)
    groups = search_counts(topic, query, bootstrap_servers=cluster.bootstrap_servers, **options)
    return sum(group.count for group in groups), 1000 * (_cpu_s(cluster) - before_s)


def _cpu_s(cluster: LocalCluster) -> float:
    return sum(map(cpu_seconds_with_workers, broker_pids(cluster)))
