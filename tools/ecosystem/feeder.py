"""Writes input at a steady rate, so that a job always has a transaction in progress."""

import threading
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import cycle

from tools.ecosystem.cluster import PARTITIONS, Cluster

_INTERVAL_S = 0.01


@contextmanager
def feeding(cluster: Cluster, topic: str, words: Sequence[str]) -> Iterator[Counter[str]]:
    """Write the words in a loop. After the block, the counter has all words that were written, and
    the cluster has acknowledged each of them."""
    written: Counter[str] = Counter()
    stopping = threading.Event()

    def feed() -> None:
        with cluster.producer() as producer:
            deliveries = []
            for index, word in enumerate(cycle(words)):
                if stopping.wait(_INTERVAL_S):
                    break
                deliveries.append(producer.send(topic, word.encode(), partition=index % PARTITIONS))
                written[word] += 1
            for delivery in deliveries:
                delivery.result()

    with ThreadPoolExecutor(1) as thread:
        done = thread.submit(feed)
        try:
            yield written
        finally:
            stopping.set()
        done.result()
