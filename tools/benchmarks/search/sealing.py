"""Measures how sealing affects producers and consumers, and how well it packs a trickle."""

import asyncio
from collections.abc import Sequence
from functools import partial

from millstream import Admin, AsyncProducer, Consumer, TopicPartition
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.request_cost.versions import BenchmarkError
from tools.benchmarks.report import Report
from tools.benchmarks.search.latency import RATE, report_latencies, send_paced
from tools.benchmarks.search.lines import Lines, count_in
from tools.benchmarks.search.loading import send
from tools.benchmarks.search.nodes import (
    SEALING_TIMEOUT_S,
    has_backlog,
    new_topic,
    running_node,
    wait_for_sealing,
)
from tools.benchmarks.search.timing import Timer, worker_cpu_seconds
from tools.figures import progress

_ROUNDS = 5
_IDLE, _SEALING = "no sealing", "while sealing"
_BURST_S = 0.25
# The records of a burst count only if the sealing worker ran for this share of it.
_BUSY_SHARE_MIN = 0.1
_CONSUMER_MB_PER_S_MIN = 150
_CONSUMER_TIMEOUT_S = 60
_TRICKLE_SHARE = 50
# A second of one-line batches then gives as small a segment as five minutes of a real trickle.
_TRICKLE_SEAL_MS = 1000
_TRICKLE_RATIO_MAX = 1.05


def measure_sealing(megabytes: int, repeat: int, seconds: int, report: Report) -> None:
    """Read some topics, seal them beside a producer, and read them again. Raises BenchmarkError and
    WrongHitsError."""
    lines = Lines(count_in(megabytes / _ROUNDS))
    with running_node() as node:
        progress(f"writing {_ROUNDS * lines.count:,} lines")
        topics = [new_topic(node.address, f"round-{number}") for number in range(_ROUNDS)]
        for topic in topics:
            send(node.address, topic, lines)
        size_bytes = _ROUNDS * lines.facts.size_bytes
        consume = partial(consumed_bytes, node.address, topics, size_bytes)
        timed = partial(Timer(report, repeat).timed, hits=size_bytes, megabytes=megabytes)
        unsealed_s = timed("consumer, unsealed", consume)
        report_latencies(asyncio.run(_latencies_s(node, topics, seconds)), _IDLE, report)
        wait_for_sealing(node.folder / "data", node.admin_port)
        sealed_s = timed("consumer, sealed", consume)
    goal = min(_CONSUMER_MB_PER_S_MIN, megabytes / unsealed_s / 2)
    report.at_least("consumer, sealed, MB/s", megabytes / sealed_s, goal)


def measure_trickle(megabytes: int, report: Report) -> None:
    """Compare the sealed size of one-line batches with that of large batches."""
    lines, sizes = Lines(count_in(megabytes / _TRICKLE_SHARE)), {}
    with running_node(log_seal_ms=_TRICKLE_SEAL_MS) as node:
        progress(f"writing {lines.count:,} lines one by one")
        send(node.address, new_topic(node.address, "logs.bulk"), lines)
        send(node.address, new_topic(node.address, "logs.trickle"), lines, batch_size=1)
        wait_for_sealing(node.folder / "data", node.admin_port)
        with Admin(bootstrap_servers=node.address) as admin:
            for way in ("bulk", "trickle"):
                sizes[way] = 100 * _disk_bytes(admin, f"logs.{way}") / lines.facts.size_bytes
                report.add(f"disk, {way}, % of the raw size", sizes[way])
    ratio = sizes["trickle"] / sizes["bulk"]
    report.at_most("disk, trickle, times that of a bulk load", ratio, _TRICKLE_RATIO_MAX)


def consumed_bytes(address: str, topics: Sequence[str], expected_bytes: int) -> int:
    """Read the topics, and return their size as a plain file."""
    size_bytes = 0
    with Consumer(bootstrap_servers=address, auto_offset_reset="earliest") as consumer:
        consumer.assign([TopicPartition(topic, 0) for topic in topics])
        while size_bytes < expected_bytes:
            if not (batches := consumer.consume_batches(_CONSUMER_TIMEOUT_S)):
                break
            for batch in batches:
                size_bytes += sum(map(len, filter(None, batch.values or ()))) + len(batch.offsets)
    return size_bytes


async def _latencies_s(
    node: EmbeddedNode, topics: Sequence[str], seconds: int
) -> dict[str, list[float]]:
    """Alternate between idle phases and the sealing of a topic. The calls that block are made only
    while no record is in flight."""
    found: dict[str, list[float]] = {_IDLE: [], _SEALING: []}
    live, burst = new_topic(node.address, "live"), round(_BURST_S * RATE)
    with Admin(bootstrap_servers=node.address) as admin:
        async with (
            AsyncProducer(bootstrap_servers=node.address, linger_ms=0) as producer,
            asyncio.timeout(SEALING_TIMEOUT_S + seconds),
        ):
            await send_paced(producer, live, burst)
            for topic in topics:
                found[_IDLE] += await send_paced(producer, live, seconds * RATE // len(topics))
                unsealed_bytes = _disk_bytes(admin, topic)
                admin.alter_configs({topic: {"seal.enable": "true"}})
                while _disk_bytes(admin, topic) >= unsealed_bytes or has_backlog(node.admin_port):
                    before_s = worker_cpu_seconds(node.pid)
                    latencies_s = await send_paced(producer, live, burst)
                    if worker_cpu_seconds(node.pid) - before_s >= _BUSY_SHARE_MIN * _BURST_S:
                        found[_SEALING] += latencies_s
    if not found[_SEALING]:
        raise BenchmarkError("the sealing worker hardly ran, because the machine is too busy")
    return found


def _disk_bytes(admin: Admin, topic: str) -> int:
    return sum(usage.disk_bytes for usage in admin.describe_topic_usage([topic]).topics)
