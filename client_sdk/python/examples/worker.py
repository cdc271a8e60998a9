"""A worker that ships the orders of ``orders_service.py``. Start several to share the partitions.

A record that always fails would block its partition. The worker therefore tries each order three
times, and then moves it to the dead-letter topic ``orders.failed``.

An offset is committed only after the order was shipped or its dead letter was acknowledged. A
worker that is killed loses no order, but its successor may process the last few again. After
SIGTERM or Ctrl-C, the worker finishes the current order, commits, and exits.
"""

import json
import os

from millstream import Consumer, ConsumerRecord

SERVERS = os.environ.get("MILLSTREAM_BOOTSTRAP_SERVERS", "127.0.0.1:9092")


def ship(record: ConsumerRecord) -> None:
    order = record.value
    print(f"shipped {order['item']} to {order['customer']}", flush=True)


with Consumer(
    "orders",
    bootstrap_servers=SERVERS,
    group_id="shipping",
    value_deserializer=json.loads,
) as consumer:
    consumer.process(ship, max_attempts=3, retry_delay="100ms", dead_letters=True)
