"""Measures a producer's latency with and without a continuous scan, in alternating phases."""

import threading
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import millstream

IDLE = "no search"
_RATE = 250
_ROUNDS = 5
_VALUE = b"x" * 280


def producer_latencies_s(
    address: str, topic: str, scanned: str, queries: Mapping[str, str], seconds: float
) -> dict[str, list[float]]:
    """Return the times to acknowledgment for IDLE and for each named query of the topic
    ``scanned``. The phases of each kind take ``seconds`` in total."""
    found: dict[str, list[float]] = {name: [] for name in (IDLE, *queries)}
    count = round(seconds / _ROUNDS * _RATE)
    with millstream.Producer(bootstrap_servers=address, linger_ms=0) as producer:
        _send_paced(producer, topic, _RATE // 5)
        for _ in range(_ROUNDS):
            found[IDLE] += _send_paced(producer, topic, count)
            for name, query in queries.items():
                with _scanning(address, scanned, query):
                    found[name] += _send_paced(producer, topic, count)
    return found


def _send_paced(producer: millstream.Producer, topic: str, count: int) -> list[float]:
    latencies_s = []
    begin_s = time.perf_counter()
    for number in range(count):
        # A record that is delayed by a slow acknowledgment counts from the time when it was due.
        from_s = begin_s + number / _RATE
        if (wait_s := from_s - time.perf_counter()) > 0:
            time.sleep(wait_s)
            from_s = time.perf_counter()
        producer.send_and_wait(topic, _VALUE)
        latencies_s.append(time.perf_counter() - from_s)
    return latencies_s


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
