"""Writes log lines to topics, in each batch format."""

import os
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import confluent_kafka

from millstream import Producer

Records = Iterable[tuple[int, bytes]]


def send(address: str, topic: str, records: Records, **settings: Any) -> None:
    """Send the records with the SDK. Raises MillstreamError if any fails."""
    with Producer(bootstrap_servers=address, **{"linger_ms": 100, **settings}) as producer:
        for timestamp_ms, value in records:
            producer.send(topic, value, timestamp_ms=timestamp_ms)


def send_as_kafka(address: str, topic: str, records: Records) -> None:
    """Send the records to the Kafka port, in Kafka's batch format. Raises RuntimeError if any
    fails."""
    errors = []
    producer = confluent_kafka.Producer(
        {
            "bootstrap.servers": address,
            "linger.ms": 100,
            "queue.buffering.max.messages": 0,
            "delivery.report.only.error": True,
            "on_delivery": lambda error, _: errors.append(error),
        }
    )
    for timestamp_ms, value in records:
        producer.produce(topic, value, timestamp=timestamp_ms)
    producer.flush()
    if errors:
        raise RuntimeError(f"{len(errors)} records for {topic} failed: {errors[0]}")


def copied_to(path: Path, records: Records) -> Iterator[tuple[int, bytes]]:
    """Yield the records, and write their values to a plain file as well."""
    with path.open("wb", buffering=1 << 20) as file:
        for record in records:
            file.write(record[1] + b"\n")
            yield record
        # Otherwise the kernel would write the file during the measurements.
        file.flush()
        os.fsync(file.fileno())
