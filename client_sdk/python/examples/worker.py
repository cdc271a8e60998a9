"""A worker that ships the orders of ``orders_service.py``. Start several: they share the work.

An order is committed after it was shipped, so a worker that is killed loses none; the next one may
ship the last few again. SIGTERM and Ctrl-C let it finish what it has.
"""

import json
import os
import signal
import threading

from millstream import Consumer

SERVERS = os.environ.get("MILLSTREAM_BOOTSTRAP_SERVERS", "127.0.0.1:9092")

stopping = threading.Event()
for number in (signal.SIGINT, signal.SIGTERM):
    signal.signal(number, lambda *_: stopping.set())

with Consumer(
    "orders",
    bootstrap_servers=SERVERS,
    group_id="shipping",
    auto_offset_reset="earliest",
    value_deserializer=json.loads,
) as consumer:
    while not stopping.is_set():
        # Asking for more says that the records before are done, and so does leaving ``with``.
        for order in consumer.consume(100, timeout=0.2):
            print(f"shipped {order.value['item']} to {order.value['customer']}", flush=True)
