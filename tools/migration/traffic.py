"""The applications that run during the migration: a producer of orders, and groups that read them.

An application can be stopped and started against another cluster, and keeps its counts.
"""

import threading
from abc import ABC, abstractmethod
from collections import Counter
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer

from tools.migration.cluster import Cluster
from tools.migration.waiting import TIMEOUT_S, MigrationError

ORDERS = "orders"
_BURST = 10
_PAUSE_S = 0.05


class Application(ABC):
    def __init__(self) -> None:
        self._stopping = threading.Event()
        self._running: Future[None] | None = None

    def start(self, cluster: Cluster) -> None:
        self._stopping.clear()
        thread = ThreadPoolExecutor(1)
        self._running = thread.submit(self._run, cluster)
        thread.shutdown(wait=False)

    def stop(self) -> None:
        """Stop the application if it is running, and raise the error that it failed with."""
        self._stopping.set()
        running, self._running = self._running, None
        if running is not None:
            running.result()

    @abstractmethod
    def _run(self, cluster: Cluster) -> None:
        """Work until ``_stopping`` is set."""


class OrderProducer(Application):
    """Sends up to 200 orders per second. The value of each order is unique."""

    def __init__(self) -> None:
        super().__init__()
        self.acknowledged: list[bytes] = []
        self._sent = 0

    def _run(self, cluster: Cluster) -> None:
        producer = Producer(cluster.client_settings(enable_idempotence=True))
        while not self._stopping.wait(_PAUSE_S):
            for _ in range(_BURST):
                self._sent += 1
                key, value = b"customer-%d" % (self._sent % 97), b"order-%d" % self._sent
                headers = [("cluster", cluster.name.encode())]
                producer.produce(ORDERS, value, key, headers=headers, on_delivery=self._delivered)
            producer.poll(0)
        if producer.flush(TIMEOUT_S):
            raise MigrationError(f"{cluster.name} did not acknowledge all orders")

    def _delivered(self, error: KafkaError | None, message: Message) -> None:
        if error:
            raise KafkaException(error)
        self.acknowledged.append(message.value())


class OrderGroup(Application):
    """A group with one member, which commits every second and when it stops."""

    def __init__(self, name: str, protocol: str) -> None:
        super().__init__()
        self.name = name
        # How often the group has received each order.
        self.received: Counter[bytes] = Counter()
        self._protocol = protocol

    def _run(self, cluster: Cluster) -> None:
        settings = cluster.client_settings(
            group_id=self.name,
            group_protocol=self._protocol,
            auto_offset_reset="earliest",
            auto_commit_interval_ms=1000,
        )
        with closing(Consumer(settings)) as consumer:
            consumer.subscribe([ORDERS])
            while not self._stopping.is_set():
                for message in consumer.consume(500, 0.2):
                    if message.error():
                        raise KafkaException(message.error())
                    self.received[message.value()] += 1
