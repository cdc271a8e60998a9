"""Compares a producer on a tiered topic with one on a sealed topic, in alternating phases.

In each phase, the producer first sends as fast as it can. It then measures its latency at a low
rate, until the node has sealed and uploaded that backlog. In a control phase, the topic is only
sealed, and ``curl`` uploads as many bytes. It shows the cost of any upload on this machine.
"""

import asyncio
import statistics
import time
from collections.abc import Iterator
from itertools import cycle

from millstream import AsyncProducer
from tools.benchmarks.archive.commands import run
from tools.benchmarks.archive.servers import Servers, create_topic, in_own_process
from tools.benchmarks.report import Report
from tools.benchmarks.search.latency import RATE, send_paced
from tools.benchmarks.search.lines import Lines, count_in
from tools.benchmarks.search.loading import send
from tools.benchmarks.search.nodes import SEALING_TIMEOUT_S, has_backlog, wait_for_sealing

_KINDS = _TIERED, _SEALED, _CONTROL = "tiered", "sealed", "sealed beside curl"
# Generating lines is slower than sending them, so they repeat, though never within a row group.
_DISTINCT_MEGABYTES = 20
_LINES_PER_STEP = 1000
_TOLERANCE = 0.2
# A phase with hardly any uploads shows nothing about their cost.
_UPLOADED_MB_MIN = 10


def measure_producers(seconds: int, repeat: int, servers: Servers, report: Report) -> None:
    """Add the figures of both topics, and their ratios."""
    rates: dict[str, list[float]] = {kind: [] for kind in _KINDS}
    p99s_ms: dict[str, list[float]] = {kind: [] for kind in _KINDS}
    uploads_mb: list[float] = []
    servers.yield_processors()
    # Files are sealed and uploaded at once, so that this work falls into their topic's phase.
    with servers.node(log_seal_ms=1000, archive_upload_ms=1000) as node:
        for turn in range(repeat):
            for kind in _KINDS[::-1] if turn % 2 else _KINDS:
                topic = f"logs.{_KINDS.index(kind)}-{turn}"
                create_topic(
                    node.address, topic, {"remote.storage.enable": str(kind == _TIERED).lower()}
                )
                servers.proxy.uploaded_bytes = 0
                command = _upload(servers, uploads_mb[-1]) if kind == _CONTROL else ["true"]
                rate, p99_ms = in_own_process(
                    _phase, node.address, node.admin_port, topic, seconds, command
                )
                rates[kind].append(rate)
                p99s_ms[kind].append(p99_ms)
                if kind == _TIERED:
                    uploads_mb.append(servers.proxy.uploaded_bytes / 1e6)
                wait_for_sealing(node.folder / "data", node.admin_port)
    for kind in rates:
        report.add(f"producer, {kind}, MB/s", *rates[kind])
        report.add(f"producer, {kind}, p99, ms", *p99s_ms[kind])
    report.add(f"producer, {_TIERED}, MB uploaded meanwhile", *uploads_mb)
    report.add(f"producer's p99, {_CONTROL}, times a sealed topic's", _ratio(p99s_ms, _CONTROL))
    report.at_least(
        "MB uploaded in each phase, for a valid comparison", min(uploads_mb), _UPLOADED_MB_MIN
    )
    report.at_least("producer's throughput, times a sealed topic's", _ratio(rates), 1 - _TOLERANCE)
    report.at_most("producer's p99, times a sealed topic's", _ratio(p99s_ms), 1 + _TOLERANCE)


def _upload(servers: Servers, megabytes: float) -> list[str]:
    """Return a command that uploads a sparse file, so it neither hashes nor uses the disk."""
    bucket, path = servers.bucket, servers.folder.parent / "control"
    with path.open("wb") as file:
        file.truncate(int(megabytes * 1e6))
    return [
        *("curl", "--silent", "--show-error", "--fail", "--noproxy", "*"),
        *("--aws-sigv4", f"aws:amz:{bucket.region}:s3"),
        *("--user", f"{bucket.access_key}:{bucket.secret_key}"),
        *("--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"),
        *("--upload-file", str(path), f"{bucket.endpoint}/{bucket.name}/control"),
    ]


def _ratio(runs: dict[str, list[float]], kind: str = _TIERED) -> float:
    return statistics.median(runs[kind]) / statistics.median(runs[_SEALED])


def _phase(
    address: str, admin_port: int, topic: str, seconds: int, command: list[str]
) -> tuple[float, float]:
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
    return rate, asyncio.run(_p99_ms(address, admin_port, topic, seconds, command))


async def _p99_ms(
    address: str, admin_port: int, topic: str, seconds: int, command: list[str]
) -> float:
    latencies_s = []
    async with (
        AsyncProducer(bootstrap_servers=address, linger_ms=0) as producer,
        asyncio.timeout(SEALING_TIMEOUT_S + seconds),
    ):
        await send_paced(producer, topic, RATE // 5)
        running = asyncio.create_task(asyncio.to_thread(run, *command))
        while has_backlog(admin_port):  # This blocks, but no record is in flight.
            latencies_s += await send_paced(producer, topic, RATE)
        latencies_s += await send_paced(producer, topic, seconds * RATE)
        await running
    return 1000 * statistics.quantiles(latencies_s, n=100)[98]
