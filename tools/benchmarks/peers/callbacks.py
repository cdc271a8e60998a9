"""Workloads for producers with delivery callbacks: confluent-kafka's and Millstream's, which have
the same methods."""

from collections.abc import Collection
from typing import Any

from tools.benchmarks.peers.log_lines import Load
from tools.benchmarks.peers.paced import PacedRecords, send_paced_blocking
from tools.benchmarks.peers.stopwatch import Rate, Stopwatch


def produce(producer: Any, topic: str, load: Load, servers: Collection[int]) -> Rate:
    """Send all records, one per call, and wait for their acknowledgements."""
    delivered = 0

    def on_delivery(error: object, _: object) -> None:
        nonlocal delivered
        delivered += error is None

    stopwatch = Stopwatch(servers)
    for chunk in load.chunks():
        for partition, key, value in chunk:
            while True:
                try:
                    producer.produce(topic, value, key, partition, on_delivery)
                    break
                except BufferError:
                    producer.poll(0.01)
        producer.poll(0)
    producer.flush()
    return stopwatch.stop(delivered)


def produce_paced(producer: Any, topic: str, records: PacedRecords) -> None:
    """Send each record when it is due, and retry it if it fails."""

    def send(number: int) -> None:
        def on_delivery(error: object, _: object) -> None:
            if error is None:
                records.acknowledged(number)
            else:
                send(number)

        partition, key, value = records.lines[number]
        producer.produce(topic, value, key, partition, on_delivery)

    send_paced_blocking(records, send, producer.poll)
