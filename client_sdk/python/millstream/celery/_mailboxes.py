"""Temporary queues, for remote control, events, broadcast tasks and ``rpc://`` results.

Celery creates such a queue for every worker and every caller. Here it is a *mailbox* in the memory
of its process, so the cluster keeps no state for it. The messages are records of a few shared
topics. A process follows a shared topic from the moment at which it binds its first mailbox to it,
and copies each record to the mailboxes whose bindings match. The key of a record is its exchange
and its routing key, so the messages for other processes are never decoded.
"""

import threading
from collections import deque
from collections.abc import Callable

from millstream._client.clock import Real
from millstream._client.offsets import TopicPartition
from millstream._consumer.sync_consumer import Consumer
from millstream._errors import ClientClosedError, MillstreamError, UnknownTopicError
from millstream._fetch.records import ConsumerRecord
from millstream._loggers import get_logger
from millstream.celery._routing import Binding
from millstream.celery._topics import Topics

_log = get_logger("millstream.celery")
SHARED_TOPIC_CONFIGS = {"retention.ms": str(60 * 60 * 1000)}
# A full mailbox drops its oldest message. This limits a sender that never reads its results.
_MESSAGES_MAX = 100_000
# A mailbox that is unused for this long is deleted. It is the default of ``result_expires``.
_UNUSED_S = 24 * 60 * 60
_RETRY_S = 1.0


def address(exchange: str, routing_key: str) -> bytes:
    """Return the key of a record in a shared topic."""
    return f"{exchange}\n{routing_key}".encode()


class Mailbox:
    """The messages of one temporary queue."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.records: deque[ConsumerRecord] = deque(maxlen=_MESSAGES_MAX)
        self.bindings: frozenset[Binding] = frozenset()
        # Called after each new record while the mailbox has a consumer.
        self.wake: Callable[[], None] | None = None
        self.used_at = Real.monotonic()
        self._has_overflowed = False

    def put(self, record: ConsumerRecord) -> None:
        """Add a message."""
        if len(self.records) == _MESSAGES_MAX and not self._has_overflowed:
            self._has_overflowed = True
            _log.warning(
                "dropping the oldest of %d unread messages in the temporary queue %s; set "
                "ignore_result for tasks whose results are not read",
                _MESSAGES_MAX,
                self.name,
            )
        self.records.append(record)
        if (wake := self.wake) is not None:
            wake()


class Mailboxes:
    """The mailboxes of this process in one namespace. It is thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._by_name: dict[str, Mailbox] = {}
        self._consumers: dict[str, Consumer] = {}

    def find(self, name: str) -> Mailbox | None:
        """Return the mailbox with this name, or None."""
        return self._by_name.get(name)

    def bind(self, topic: str, binding: Binding, topics: Topics) -> None:
        """Create a mailbox if necessary. It receives all matching messages from now on.

        The first mailbox of a shared topic connects with the settings of ``topics``.
        """
        with self._lock:
            if topic not in self._consumers:
                self._consumers[topic] = self._follow(topic, topics)
            mailbox = self._by_name.get(binding.queue)
            if mailbox is None:
                self._delete_unused()
                mailbox = self._by_name[binding.queue] = Mailbox(binding.queue)
            mailbox.bindings |= {binding}
            mailbox.used_at = Real.monotonic()

    def delete(self, name: str) -> None:
        """Delete a mailbox with its messages."""
        self._by_name.pop(name, None)

    def close(self) -> None:
        """Stop following the shared topics."""
        for consumer in list(self._consumers.values()):
            consumer.close()

    def _delete_unused(self) -> None:
        oldest = Real.monotonic() - _UNUSED_S
        for mailbox in list(self._by_name.values()):
            if mailbox.wake is None and mailbox.used_at < oldest:
                self.delete(mailbox.name)

    def _follow(self, topic: str, topics: Topics) -> Consumer:
        topics.ensure(topic, SHARED_TOPIC_CONFIGS)
        partition = TopicPartition(topic, 0)
        consumer = Consumer(topics.settings.client, auto_offset_reset="earliest")
        try:
            consumer.start()
            consumer.assign([partition])
            consumer.seek(partition, consumer.end_offsets([partition])[partition])
        except BaseException:
            consumer.close()
            raise
        arguments = (consumer, topic, topics)
        threading.Thread(target=self._read, args=arguments, name=topic, daemon=True).start()
        return consumer

    def _read(self, consumer: Consumer, topic: str, topics: Topics) -> None:
        while True:
            try:
                topics.ensure(topic, SHARED_TOPIC_CONFIGS)
                for record in consumer:
                    self._distribute(record)
            except ClientClosedError:
                return
            except MillstreamError as error:
                _log.warning("cannot read the topic %s, and will retry: %s", topic, error)
                if isinstance(error, UnknownTopicError):
                    topics.forget()
                threading.Event().wait(_RETRY_S)

    def _distribute(self, record: ConsumerRecord) -> None:
        exchange, _, routing_key = (record.key or b"").decode(errors="replace").partition("\n")
        if exchange:
            for mailbox in list(self._by_name.values()):
                if any(binding.matches(exchange, routing_key) for binding in mailbox.bindings):
                    mailbox.put(record)
        elif (named := self.find(routing_key)) is not None:
            named.put(record)
