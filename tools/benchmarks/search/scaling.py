"""Measures how the CPU time of a search grows with its hits and its partitions."""

from itertools import product

from millstream import Admin, NewTopic, Producer, search
from tests.cluster.embedded_node import EmbeddedNode
from tools.benchmarks.report import Report
from tools.benchmarks.search.lines import Lines
from tools.benchmarks.search.nodes import running_node
from tools.benchmarks.search.timing import WrongHitsError, cpu_seconds_with_workers
from tools.figures import progress

_PARTITIONS = (20, 200, 2000)
# The larger number of hits needs more than twice the memory that a search can have.
_HITS = (100_000, 400_000)
_ORDERS = {"oldest first": False, "newest first": True}
# With more partitions, each scan has a smaller share of the memory, and so returns fewer hits. A
# cost that grew with hits times partitions would be a hundred times as high.
_PARTITIONS_GROWTH_MAX = 2
_HITS_GROWTH_MAX = 1.25
# A slow disk needs minutes to create thousands of logs.
_LOADING_MS = 600_000


def measure_scaling(report: Report) -> None:
    """Search topics whose partitions were written at the same time. Raises
    WrongHitsError."""
    with running_node() as node:
        _measure(node, report)


def _measure(node: EmbeddedNode, report: Report) -> None:
    per_hit_s = {}
    lines = Lines(max(_HITS))
    # With a timestamp of its own for each line, a time range selects an exact number of hits.
    records = [(lines.start_ms + 10 * number, value) for number, (_, value) in enumerate(lines)]
    for partitions in _PARTITIONS:
        topic = f"spread-{partitions}"
        _deal_out(node.address, topic, partitions, records)
        for hits, (order, newest_first) in product(_HITS, _ORDERS.items()):
            name, since_ms = f"{partitions:,} partitions, {order}", records[-hits][0]
            before_s = cpu_seconds_with_workers(node.pid)
            results = search(
                topic, since=since_ms, newest_first=newest_first, bootstrap_servers=node.address
            )
            if (found := sum(1 for _ in results)) != hits:
                raise WrongHitsError(f"{name}: {found} hits instead of {hits}")
            cpu_s = cpu_seconds_with_workers(node.pid) - before_s
            report.add(f"{name}, {hits:,} hits, CPU seconds", cpu_s)
            per_hit_s[order, partitions, hits] = cpu_s / hits
    (few_hits, many_hits), fewest, most = _HITS, _PARTITIONS[0], _PARTITIONS[-1]
    for order in _ORDERS:
        largest_s = per_hit_s[order, most, many_hits]
        report.at_most(
            f"CPU time per hit, {order}, growth from {few_hits:,} to {many_hits:,} hits",
            largest_s / per_hit_s[order, most, few_hits],
            _HITS_GROWTH_MAX,
        )
        report.at_most(
            f"CPU time per hit, {order}, growth from {fewest} to {most:,} partitions",
            largest_s / per_hit_s[order, fewest, many_hits],
            _PARTITIONS_GROWTH_MAX,
        )


def _deal_out(address: str, topic: str, partitions: int, records: list[tuple[int, bytes]]) -> None:
    """Write one partition after another, so that the batches of all topics have the same size."""
    progress(f"writing {len(records):,} lines to {partitions:,} partitions")
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics([NewTopic(topic, partitions=partitions)])
    with Producer(
        bootstrap_servers=address,
        linger_ms=100,
        batch_size=16_384,
        max_block_ms=_LOADING_MS,
        delivery_timeout_ms=_LOADING_MS,
    ) as producer:
        for partition in range(partitions):
            for timestamp_ms, value in records[partition::partitions]:
                producer.send(topic, value, timestamp_ms=timestamp_ms, partition=partition)
