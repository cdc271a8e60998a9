"""A program that copies records with ``process``. Arguments: the servers, and a transactional id.

The program uses asyncio if its id begins with "async". It prints a word for each fault that its
handler injects, and exits with 0 only when a successor has fenced it.
"""

import asyncio
import json
import random
import sys
import time
from contextlib import suppress
from typing import Any

from millstream import (
    AsyncConsumer,
    AsyncProducer,
    Consumer,
    ConsumerRecord,
    Producer,
    ProducerFencedError,
)

INPUT, OUTPUT, DEAD_LETTERS, GROUP = "input", "output", "dead-letters", "workers"
OUTPUT_BYTES_MAX = 20_000
_TIMEOUT_MS = 3_000
# The shares of the handler's calls that raise an exception, and that outlast the timeout.
_FLAKY, _SLOW = 0.01, 0.001
# With this many attempts, a healthy record is too unlikely to fail in all of them.
_ATTEMPTS = 5


def _output(record: ConsumerRecord) -> bytes:
    return bytes(2 * OUTPUT_BYTES_MAX if record.value == "oversized" else 1)


def _inject(record: ConsumerRecord) -> float:
    """Raise an exception, or return how long the handler must pause."""
    if record.value == "poison" or random.random() < _FLAKY:
        print("handler_exceptions\n", end="", flush=True)
        raise ValueError("injected")
    if random.random() < _SLOW:
        print("handler_timeouts\n", end="", flush=True)
        return 1.2 * _TIMEOUT_MS / 1000
    return 0


def _run_blocking(writing: dict[str, Any], reading: dict[str, Any]) -> None:
    def handle(record: ConsumerRecord) -> None:
        producer.send(OUTPUT, _output(record), key=record.key)
        time.sleep(_inject(record))

    def on_error(record: ConsumerRecord, error: Exception) -> None:
        producer.send(DEAD_LETTERS, repr(error), key=record.key)

    with Producer(**writing) as producer, Consumer(INPUT, **reading) as consumer:
        producer.process(consumer, handle, on_error=on_error, max_attempts=_ATTEMPTS)


async def _run_async(writing: dict[str, Any], reading: dict[str, Any]) -> None:
    async def handle(record: ConsumerRecord) -> None:
        await producer.send(OUTPUT, _output(record), key=record.key)
        await asyncio.sleep(_inject(record))

    async def on_error(record: ConsumerRecord, error: Exception) -> None:
        await producer.send(DEAD_LETTERS, repr(error), key=record.key)

    async with AsyncProducer(**writing) as producer, AsyncConsumer(INPUT, **reading) as consumer:
        await producer.process(consumer, handle, on_error=on_error, max_attempts=_ATTEMPTS)


def main(servers: str, name: str) -> None:
    # The short limits make an outage of a few seconds act like a long one.
    shared = {"bootstrap_servers": servers, "request_timeout_ms": 3_000, "retry_backoff_ms": 20}
    writing = {
        **shared,
        "transactional_id": name,
        "transaction_timeout_ms": _TIMEOUT_MS,
        "delivery_timeout_ms": 5_000,
        "max_block_ms": 3_000,
    }
    reading = {
        **shared,
        "group_id": GROUP,
        "auto_offset_reset": "earliest",
        "enable_auto_commit": False,
        "session_timeout_ms": 6_000,
        "value_deserializer": json.loads,
    }
    with suppress(ProducerFencedError):
        if name.startswith("async"):
            asyncio.run(_run_async(writing, reading))
        else:
            _run_blocking(writing, reading)


if __name__ == "__main__":
    main(*sys.argv[1:])
