"""Measures the CPU time that three brokers spend on a request with one record, and its latency."""

import time
from contextlib import AsyncExitStack, ExitStack

from millstream_server.local_cluster import LocalCluster
from tests.cluster.process_status import cpu_seconds
from tests.cluster.request_cost.single_records import SingleRecords, run, single_records
from tests.cluster.request_cost.versions import broker_pids, create_topic
from tools.benchmarks.client import percentiles
from tools.benchmarks.small.comparison import Comparison

_RATE = 250
_WARM_S = 1
_MODES = ("page_cache", "fsync")
TITLES = {
    f"{mode}_{row}": title
    for mode in _MODES
    for row, title in {
        "cpu_us": f"CPU of three brokers per request at {_RATE} records/s, {mode}, µs",
        "p50_ms": "the same, end-to-end latency, p50, ms",
        "p99_ms": "the same, p99, ms",
        "per_s": "the same, rate that was reached, records/s",
    }.items()
}


def measure(comparison: Comparison) -> None:
    """Measure both flush modes. The client is that of this checkout for both versions."""
    with ExitStack() as stack:
        clusters = {one.name: stack.enter_context(one.cluster(3)) for one in comparison.versions}
        for mode in _MODES:
            for cluster in clusters.values():
                create_topic(cluster, mode, mode)
            run(_alternate(comparison, clusters, mode))


async def _alternate(comparison: Comparison, clusters: dict[str, LocalCluster], mode: str) -> None:
    async with AsyncExitStack() as stack:
        sides = []
        for name, cluster in clusters.items():
            client = single_records(cluster.bootstrap_servers, mode)
            records = await stack.enter_async_context(client)
            await records.send_paced(_RATE, _WARM_S)
            sides.append((name, records, broker_pids(cluster)))
        for name, records, pids in comparison.alternating(sides):
            figures = await _run(records, pids, comparison.seconds)
            comparison.add(name, {f"{mode}_{row}": value for row, value in figures.items()})


async def _run(records: SingleRecords, pids: list[int], seconds: int) -> dict[str, float]:
    before_s, begin_s = sum(map(cpu_seconds, pids)), time.perf_counter()
    latencies_s = await records.send_paced(_RATE, seconds)
    used_s, elapsed_s = sum(map(cpu_seconds, pids)) - before_s, time.perf_counter() - begin_s
    latency = percentiles(latencies_s)
    return {
        "cpu_us": used_s / len(latencies_s) * 1e6,
        "p50_ms": latency["p50_ms"],
        "p99_ms": latency["p99_ms"],
        "per_s": len(latencies_s) / elapsed_s,
    }
