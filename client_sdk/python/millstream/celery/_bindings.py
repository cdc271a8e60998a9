"""Stores the bindings of exchanges in the cluster, so that a sender knows those of every worker.

Each binding is a record of a compacted topic. The key is the JSON array ``[exchange, routing key,
queue]``, and the value is the exchange's type. Most tasks name their queue directly, and a process
that sends only such tasks never reads the topic.
"""

import json
import math
from functools import partial

from millstream._client.clock import Real
from millstream._client.offsets import TopicPartition
from millstream._consumer.sync_consumer import Consumer
from millstream._fetch.records import ConsumerRecord
from millstream._producer.sync_producer import Producer
from millstream.celery._deadlines import Deadline, SharedCalls
from millstream.celery._names import bindings_topic
from millstream.celery._routing import Binding
from millstream.celery._settings import BrokerSettings
from millstream.celery._shared_topics import open_consumer
from millstream.celery._topics import Topics

# Stands for all temporary queues of a fanout exchange, which would otherwise accumulate.
LISTENERS = ""
_TOPIC_CONFIGS = {"cleanup.policy": "compact", "segment.bytes": str(1024 * 1024)}
# How long a sender may route without the bindings that others have added or removed.
_STALE_S = 1.0
_POLL_MS = 100


class Bindings:
    """The bindings of one namespace. It is thread-safe."""

    def __init__(self, settings: BrokerSettings, producer: Producer, topics: Topics) -> None:
        self._settings = settings
        self._producer = producer
        self._topics = topics
        self._partition = TopicPartition(bindings_topic(settings.namespace), 0)
        self._calls = SharedCalls()
        self._known: dict[bytes, Binding] = {}
        self._consumer: Consumer | None = None
        # ``_known`` has all changes from before this time.
        self._read_at = -math.inf

    def add(self, binding: Binding, deadline: Deadline) -> None:
        """Store a binding."""
        key, value = encode_binding(binding)
        if self._known.get(key) != binding:
            self._calls.run((key, value), partial(self._write, key, value), deadline)
            self._known[key] = binding

    def remove(self, binding: Binding, deadline: Deadline) -> None:
        """Delete a binding."""
        key, _ = encode_binding(binding)
        self._calls.run((key, None), partial(self._write, key, None), deadline)
        self._known.pop(key, None)

    def remove_queue(self, queue: str, deadline: Deadline) -> None:
        """Delete all bindings of a queue."""
        self._catch_up(Real.monotonic(), deadline)
        for binding in list(self._known.values()):
            if binding.queue == queue:
                self.remove(binding, deadline)

    def route(self, exchange: str, routing_key: str, deadline: Deadline) -> set[str]:
        """Return the queues that receive a message."""
        now = Real.monotonic()
        self._catch_up(now - _STALE_S, deadline)
        if queues := self._match(exchange, routing_key):
            return queues
        self._catch_up(now, deadline)
        return self._match(exchange, routing_key)

    def close(self) -> None:
        """Stop reading the topic."""
        if self._consumer is not None:
            self._consumer.close()

    def _match(self, exchange: str, routing_key: str) -> set[str]:
        known = list(self._known.values())  # Another thread may change them.
        return {one.queue for one in known if one.matches(exchange, routing_key)}

    def _write(self, key: bytes, value: bytes | None) -> None:
        self._topics.ensure(self._partition.topic, _TOPIC_CONFIGS)
        self._producer.send_and_wait(self._partition.topic, value, key, partition=0)

    def _catch_up(self, until: float, deadline: Deadline) -> None:
        """Read the changes up to a time. A read that is in progress may have begun before it."""
        while self._read_at < until:
            self._calls.run("read", self._read, deadline)

    def _read(self) -> None:
        if self._consumer is None:
            self._topics.ensure(self._partition.topic, _TOPIC_CONFIGS)
            self._consumer = open_consumer(self._settings, self._partition.topic)
        deadline = Deadline.after_timeout(self._settings.timeout_s)
        began_at = Real.monotonic()
        end = self._consumer.end_offsets([self._partition])[self._partition]
        while self._consumer.position(self._partition) < end:
            if not deadline.left():
                raise deadline.error()
            for record in self._consumer.getmany(timeout_ms=_POLL_MS).get(self._partition, ()):
                self._apply(record)
        self._read_at = began_at

    def _apply(self, record: ConsumerRecord) -> None:
        if record.value is None:
            self._known.pop(record.key, None)
        else:
            self._known[record.key] = decode_binding(record.key, record.value)


def encode_binding(binding: Binding) -> tuple[bytes, bytes]:
    """Return the key and the value of a binding's record."""
    key = json.dumps([binding.exchange, binding.routing_key, binding.queue])
    return key.encode(), binding.exchange_type.encode()


def decode_binding(key: bytes, value: bytes) -> Binding:
    """Return the binding that a record stores."""
    exchange, routing_key, queue = json.loads(key)
    return Binding(exchange, value.decode(), routing_key, queue)
