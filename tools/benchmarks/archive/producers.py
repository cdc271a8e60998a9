"""Compares a producer on a tiered topic with one on a sealed topic, in alternating phases.

In each phase, the producer first sends as fast as it can. It then measures its latency at a low
rate, until the node has sealed and uploaded that backlog.
"""

import asyncio
import statistics
import time
from collections.abc import Iterator
from itertools import cycle

from millstream import AsyncProducer
from tools.benchmarks.archive.servers import Servers, create_topic, in_own_process
from tools.benchmarks.report import Report
from tools.benchmarks.search.latency import RATE, send_paced
from tools.benchmarks.search.lines import Lines, count_in
from tools.benchmarks.search.loading import send
from tools.benchmarks.search.nodes import SEALING_TIMEOUT_S, has_backlog, wait_for_sealing

_SEALED, _TIERED = "sealed", "tiered"
# Generating lines is slower than sending them, so they repeat, though never within a row group.
_DISTINCT_MEGABYTES = 20
_LINES_PER_STEP = 1000
_TOLERANCE = 0.2
# A phase with hardly any uploads shows nothing about their cost.
_UPLOADED_MB_MIN = 10


def measure_producers(seconds: int, repeat: int, servers: Servers, report: Report) -> None:
    """Add the figures of both topics, and their ratios."""
    rates: dict[str, list[float]] = {_SEALED: [], _TIERED: []}
    p99s_ms: dict[str, list[float]] = {_SEALED: [], _TIERED: []}
    uploads_mb = []
    servers.yield_processors()
    # Files are sealed and uploaded at once, so that this work falls into their topic's phase.
    with servers.node(log_seal_ms=1000, archive_upload_ms=1000) as node:
        for turn in range(repeat):
            for kind in (_TIERED, _SEALED) if turn % 2 else (_SEALED, _TIERED):
                topic = f"logs.{kind}-{turn}"
                create_topic(
                    node.address, topic, {"remote.storage.enable": str(kind == _TIERED).lower()}
                )
                servers.proxy.uploaded_bytes = 0
                rate, p99_ms = in_own_process(_phase, node.address, node.admin_port, topic, seconds)
                rates[kind].append(rate)
                p99s_ms[kind].append(p99_ms)
                if kind == _TIERED:
                    uploads_mb.append(servers.proxy.uploaded_bytes / 1e6)
                wait_for_sealing(node.folder / "data", node.admin_port)
    for kind in rates:
        report.add(f"producer, {kind}, MB/s", *rates[kind])
        report.add(f"producer, {kind}, p99, ms", *p99s_ms[kind])
    report.add(f"producer, {_TIERED}, MB uploaded meanwhile", *uploads_mb)
    report.at_least(
        "MB uploaded in each phase, for a valid comparison", min(uploads_mb), _UPLOADED_MB_MIN
    )
    report.at_least("producer's throughput, times a sealed topic's", _ratio(rates), 1 - _TOLERANCE)
    report.at_most("producer's p99, times a sealed topic's", _ratio(p99s_ms), 1 + _TOLERANCE)


def _ratio(runs: dict[str, list[float]]) -> float:
    return statistics.median(runs[_TIERED]) / statistics.median(runs[_SEALED])


def _phase(address: str, admin_port: int, topic: str, seconds: int) -> tuple[float, float]:
    """Return the throughput in MB/s, and the p99 in milliseconds."""
    lines, sent_bytes = list(Lines(count_in(_DISTINCT_MEGABYTES))), 0
    begin_s = time.perf_counter()

    def records() -> Iterator[tuple[int, bytes]]:
        nonlocal sent_bytes
        for number, record in enumerate(cycle(lines)):
            if not number % _LINES_PER_STEP and time.perf_counter() > begin_s + seconds:
                return
            sent_bytes += len(record[1])
            yield record

    send(address, topic, records())
    rate = sent_bytes / 1e6 / (time.perf_counter() - begin_s)
    return rate, asyncio.run(_p99_ms(address, admin_port, topic, seconds))


async def _p99_ms(address: str, admin_port: int, topic: str, seconds: int) -> float:
    latencies_s = []
    async with (
        AsyncProducer(bootstrap_servers=address, linger_ms=0) as producer,
        asyncio.timeout(SEALING_TIMEOUT_S + seconds),
    ):
        await send_paced(producer, topic, RATE // 5)
        while has_backlog(admin_port):  # This blocks, but no record is in flight.
            latencies_s += await send_paced(producer, topic, RATE)
        latencies_s += await send_paced(producer, topic, seconds * RATE)
    return 1000 * statistics.quantiles(latencies_s, n=100)[98]
