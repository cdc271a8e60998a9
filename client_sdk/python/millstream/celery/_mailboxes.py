"""Temporary queues, for remote control, events, broadcast tasks and ``rpc://`` results.

Celery creates such a queue for every worker and every caller. Here it is a *mailbox* in the memory
of its process, so the cluster keeps no state for it. The messages are records of a few shared
topics. A process follows a shared topic from the moment at which it binds its first mailbox to it,
and copies each record to the mailboxes whose bindings match. The key of a record is its exchange
and its routing key, so the messages for other processes are never decoded.

The mailboxes of a process share a limit in bytes. Beyond it they keep only offsets, and read the
records again when they are needed.
"""

import threading
from collections.abc import Callable
from functools import partial

from millstream._client.clock import Real
from millstream._client.offsets import TopicPartition
from millstream._consumer.sync_consumer import Consumer
from millstream._errors import ClientClosedError, MillstreamError, UnknownTopicError
from millstream._fetch.records import ConsumerRecord
from millstream._loggers import get_logger
from millstream._threads import BackgroundThread, OsThreadLock
from millstream.celery._backlog import (
    RECORD_BYTES_MAX,
    Backlog,
    drop_excess,
    size_of,
    spill_excess,
)
from millstream.celery._deadlines import Deadline, SharedCalls
from millstream.celery._routing import Binding
from millstream.celery._settings import BrokerSettings
from millstream.celery._shared_topics import open_consumer, read_offsets
from millstream.celery._topics import Topics

_log = get_logger("millstream.celery")
SHARED_TOPIC_CONFIGS = {"retention.ms": str(60 * 60 * 1000)}
# The most spilled messages that are read again at once.
_RESTORED_MAX = 5_000
# A mailbox that is unused for this long is deleted. It is the default of ``result_expires``.
_UNUSED_S = 24 * 60 * 60
_RETRY_S = 1.0


def address(exchange: str, routing_key: str) -> bytes:
    """Return the key of a record in a shared topic."""
    return f"{exchange}\n{routing_key}".encode()


class Mailbox:
    """One temporary queue. Its backlog is guarded by the lock of its owner."""

    def __init__(self, name: str, owner: "Mailboxes") -> None:
        self.name = name
        self.owner = owner
        self.backlog = Backlog()
        self.bindings: frozenset[Binding] = frozenset()
        # Called after each new record while the mailbox has a consumer.
        self.wake: Callable[[], None] | None = None
        self.used_at = Real.monotonic()
        self.has_overflowed = False

    def put(self, record: ConsumerRecord) -> None:
        """Add a message."""
        self.owner.append(self, record)
        self.notify()

    def notify(self) -> None:
        """Wake the consumer, if there is one."""
        if (wake := self.wake) is not None:
            wake()


class Mailboxes:
    """The mailboxes of this process in one namespace. It is thread-safe."""

    def __init__(self) -> None:
        # It is never held while waiting for the cluster.
        self._lock = OsThreadLock()
        self._calls = SharedCalls()
        self._by_name: dict[str, Mailbox] = {}
        # By topic: the consumer that follows it, and the settings with which that has connected.
        self._consumers: dict[str, Consumer] = {}
        self._settings: dict[str, BrokerSettings] = {}
        # An upper bound of the records' memory. It is measured only when it exceeds the limit.
        self._record_bytes = 0

    def find(self, name: str) -> Mailbox | None:
        """Return the mailbox with this name, or None."""
        return self._by_name.get(name)

    def bind(self, topic: str, binding: Binding, topics: Topics, deadline: Deadline) -> None:
        """Create a mailbox if necessary. It receives all matching messages from now on.

        The first mailbox of a shared topic connects with the settings of ``topics``.
        """
        if topic not in self._consumers:
            self._calls.run(topic, partial(self._follow, topic, topics), deadline)
        with self._lock:
            mailbox = self._by_name.get(binding.queue)
            if mailbox is None:
                self._delete_unused()
                mailbox = self._by_name[binding.queue] = Mailbox(binding.queue, self)
            mailbox.bindings |= {binding}
            mailbox.used_at = Real.monotonic()

    def append(self, mailbox: Mailbox, record: ConsumerRecord) -> None:
        """Add a message, without waking the consumer."""
        self._reserve(size_of(record))
        with self._lock:
            mailbox.backlog.append(record)

    def take(self, mailbox: Mailbox, deadline: Deadline | None = None) -> ConsumerRecord | None:
        """Remove and return the next message, or None.

        A spilled message is awaited until the deadline, and MillstreamError reports a failure.
        Without a deadline, the mailbox wakes its consumer when it has read the message again.
        """
        while True:
            with self._lock:
                record, topic = mailbox.backlog.pop(), mailbox.backlog.missing_topic
            if record is not None or topic is None:
                return record
            if deadline is None:
                self._calls.start(mailbox, partial(self._try_restoring, mailbox), mailbox.notify)
                return None
            try:
                self._calls.run(mailbox, partial(self._restore, mailbox), deadline)
            finally:
                mailbox.notify()  # Its consumer may have found this call in progress.

    def count(self, mailbox: Mailbox) -> int:
        """Return the number of unread messages."""
        with self._lock:
            return len(mailbox.backlog)

    def purge(self, mailbox: Mailbox) -> int:
        """Drop the unread messages, and return their number."""
        with self._lock:
            count = len(mailbox.backlog)
            mailbox.backlog.clear()
        return count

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

    def _reserve(self, size: int) -> None:
        """Make space for records of this size."""
        with self._lock:
            self._record_bytes += size
            if self._record_bytes <= RECORD_BYTES_MAX:
                return
            mailboxes = {one.backlog: one for one in list(self._by_name.values())}
            self._record_bytes = size + spill_excess(
                unused=[one.backlog for one in mailboxes.values() if one.wake is None],
                consumed=[one.backlog for one in mailboxes.values() if one.wake is not None],
            )
            shortened = drop_excess(list(mailboxes))
        for mailbox in map(mailboxes.__getitem__, shortened):
            if not mailbox.has_overflowed:
                mailbox.has_overflowed = True
                _log.warning(
                    "dropping the oldest unread messages in the temporary queue %s; set "
                    "ignore_result for tasks whose results are not read",
                    mailbox.name,
                )

    def _try_restoring(self, mailbox: Mailbox) -> None:
        try:
            self._restore(mailbox)
        except MillstreamError as error:
            _log.warning("cannot read the messages of %s, and will retry: %s", mailbox.name, error)
            threading.Event().wait(_RETRY_S)

    def _restore(self, mailbox: Mailbox) -> None:
        """Read the oldest spilled messages again."""
        backlog = mailbox.backlog
        with self._lock:
            topic = backlog.missing_topic
        if topic is None:
            return
        settings, partition = self._settings[topic], TopicPartition(topic, 0)
        with open_consumer(settings, topic) as consumer:
            start_offset = consumer.beginning_offsets([partition])[partition]
            with self._lock:
                lost = backlog.drop_before(topic, start_offset)
                offsets = backlog.next_offsets(topic, _RESTORED_MAX)
            _report_lost(lost, mailbox, topic)
            deadline = Deadline.after_timeout(settings.timeout_s)
            count, records = read_offsets(consumer, partition, offsets, deadline)
        # A topic that was recreated has the messages of others at these offsets.
        records = [record for record in records if mailbox in self._recipients(record)]
        self._reserve(sum(map(size_of, records)))
        with self._lock:
            is_restored = backlog.restore(topic, offsets[:count], records)
        if is_restored:
            _report_lost(count - len(records), mailbox, topic)

    def _follow(self, topic: str, topics: Topics) -> None:
        if topic in self._consumers:  # An earlier call has just finished.
            return
        topics.ensure(topic, SHARED_TOPIC_CONFIGS)
        consumer = open_consumer(topics.settings, topic, at_end=True)
        self._settings[topic] = topics.settings
        BackgroundThread(partial(self._read, consumer, topic, topics), topic).start()
        self._consumers[topic] = consumer

    def _read(self, consumer: Consumer, topic: str, topics: Topics) -> None:
        while True:
            try:
                topics.ensure(topic, SHARED_TOPIC_CONFIGS)
                for record in consumer:
                    for mailbox in self._recipients(record):
                        mailbox.put(record)
            except ClientClosedError:
                return
            except MillstreamError as error:
                _log.warning("cannot read the topic %s, and will retry: %s", topic, error)
                if isinstance(error, UnknownTopicError):
                    topics.forget()
                threading.Event().wait(_RETRY_S)

    def _recipients(self, record: ConsumerRecord) -> list[Mailbox]:
        exchange, _, routing_key = (record.key or b"").decode(errors="replace").partition("\n")
        if not exchange:
            named = self.find(routing_key)
            return [] if named is None else [named]
        return [
            mailbox
            for mailbox in list(self._by_name.values())
            if any(binding.matches(exchange, routing_key) for binding in mailbox.bindings)
        ]


def _report_lost(count: int, mailbox: Mailbox, topic: str) -> None:
    if count:
        _log.error(
            "%d messages of the temporary queue %s are lost: they did not fit into memory, and "
            "have left the topic %s; read them sooner, or raise the topic's retention.ms",
            count,
            mailbox.name,
            topic,
        )
