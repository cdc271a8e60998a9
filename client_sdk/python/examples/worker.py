"""A worker that ships the orders of ``orders_service.py``. Start several to share the partitions.

A record that always fails would block its partition. The worker therefore tries each order a few
times, and then moves it to a dead-letter topic. Unless the cluster creates topics automatically,
run ``millstream topic create orders-dead-letters`` first.

An offset is committed only after the order was shipped or its dead letter was acknowledged. A
worker that is killed loses no order, but its successor may process the last few again. After
SIGTERM or Ctrl-C, the worker finishes the records that it has received, and then exits.
"""

import json
import os
import signal
import threading
import time

from millstream import Consumer, ConsumerRecord, Producer

SERVERS = os.environ.get("MILLSTREAM_BOOTSTRAP_SERVERS", "127.0.0.1:9092")
DEAD_LETTER_TOPIC = "orders-dead-letters"
# The retries for all records of one ``consume`` call must fit into max.poll.interval.ms.
ATTEMPTS = 3
BACKOFF_S = 0.1


def ship(record: ConsumerRecord) -> None:
    # Parse here instead of in a deserializer, so that a dead letter keeps the original bytes.
    order = json.loads(record.value)
    print(f"shipped {order['item']} to {order['customer']}", flush=True)


def ship_with_retries(record: ConsumerRecord) -> None:
    for attempt in range(ATTEMPTS - 1):
        try:
            return ship(record)
        except Exception as error:  # noqa: BLE001 - any failure may be temporary
            print(f"retrying offset {record.offset} after {type(error).__name__}", flush=True)
            time.sleep(BACKOFF_S * 2**attempt)
    return ship(record)


def send_dead_letter(producer: Producer, record: ConsumerRecord, error: Exception) -> None:
    headers = [
        *record.headers,
        ("dead-letter.topic", record.topic),
        ("dead-letter.partition", str(record.partition)),
        ("dead-letter.offset", str(record.offset)),
        # Truncated, because an exception may quote the whole record.
        ("dead-letter.error", repr(error)[:1000]),
    ]
    # Wait for the acknowledgement. If this raises, the worker exits without committing the record.
    producer.send_and_wait(DEAD_LETTER_TOPIC, record.value, key=record.key, headers=headers)
    print(f"moved offset {record.offset} to {DEAD_LETTER_TOPIC}", flush=True)


stopping = threading.Event()
for number in (signal.SIGINT, signal.SIGTERM):
    signal.signal(number, lambda *_: stopping.set())

with (
    Producer(bootstrap_servers=SERVERS) as producer,
    Consumer(
        "orders", bootstrap_servers=SERVERS, group_id="shipping", auto_offset_reset="earliest"
    ) as consumer,
):
    while not stopping.is_set():
        # Auto-commit covers these records only after the next ``consume`` call, or when the
        # ``with`` block exits without an exception.
        for record in consumer.consume(100, timeout=0.2):
            try:
                ship_with_retries(record)
            except Exception as error:  # noqa: BLE001 - one bad record must not stop the worker
                send_dead_letter(producer, record, error)
