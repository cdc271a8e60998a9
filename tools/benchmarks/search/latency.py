"""Measures a producer's latency with and without a continuous scan, in alternating phases."""

import asyncio
import statistics
import threading
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import millstream
from tools.benchmarks.report import Report

IDLE = "no search"
RATE = 500
_ROUNDS = 5
_VALUE = b"x" * 280


async def producer_latencies_s(
    address: str, topic: str, scanned: str, queries: Mapping[str, str], seconds: float
) -> dict[str, list[float]]:
    """Return the times to acknowledgment for IDLE and for each named query of the topic
    ``scanned``. The phases of each kind take ``seconds`` in total."""
    found: dict[str, list[float]] = {name: [] for name in (IDLE, *queries)}
    count = round(seconds / _ROUNDS * RATE)
    async with millstream.AsyncProducer(bootstrap_servers=address, linger_ms=0) as producer:
        await send_paced(producer, topic, RATE // 5)
        for _ in range(_ROUNDS):
            found[IDLE] += await send_paced(producer, topic, count)
            for name, query in queries.items():
                with _scanning(address, scanned, query):
                    found[name] += await send_paced(producer, topic, count)
    return found


def report_latencies(found_s: Mapping[str, list[float]], usual: str, report: Report) -> None:
    """Add the percentiles of each kind of phase, and compare them with the ``usual`` kind's."""
    p99_ms = {}
    for name, latencies_s in found_s.items():
        percentiles_s = statistics.quantiles(latencies_s, n=100)
        p99_ms[name] = 1000 * percentiles_s[98]
        report.add(f"producer, {name}, p50, ms", 1000 * percentiles_s[49])
        report.add(f"producer, {name}, p99, ms", p99_ms[name])
    usual_ms = p99_ms.pop(usual)
    for name, value_ms in p99_ms.items():
        report.at_most(f"producer's p99, {name}, times the usual", value_ms / usual_ms, 2)


async def send_paced(producer: millstream.AsyncProducer, topic: str, count: int) -> list[float]:
    """Send each record when it is due, without waiting for earlier ones."""

    async def timed() -> float:
        sent_s = time.perf_counter()
        await producer.send_and_wait(topic, _VALUE)
        return time.perf_counter() - sent_s

    sends = []
    begin_s = time.perf_counter()
    for number in range(count):
        await asyncio.sleep(begin_s + number / RATE - time.perf_counter())
        sends.append(asyncio.create_task(timed()))
    return await asyncio.gather(*sends)


@contextmanager
def _scanning(address: str, topic: str, query: str) -> Iterator[None]:
    """Repeat a search during the block. Raises the search's error if it fails."""
    stopping = threading.Event()

    def scan() -> None:
        while not stopping.is_set():
            with closing(millstream.search(topic, query, bootstrap_servers=address)) as search:
                for _ in search.pages():
                    if stopping.is_set():
                        return

    with ThreadPoolExecutor(1) as pool:
        scanned = pool.submit(scan)
        try:
            yield
        finally:
            stopping.set()
        scanned.result()
