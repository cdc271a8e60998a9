"""The clients of one namespace, and how they publish a message."""

import threading
from collections.abc import Iterable
from contextlib import suppress
from datetime import UTC, datetime
from functools import cache, partial
from typing import NamedTuple

from celery import current_app
from kombu.exceptions import ChannelError, OperationalError

from millstream._client.clock import Real
from millstream._errors import (
    MillstreamError,
    PermissionDeniedError,
    RecordTooLargeError,
    UnknownTopicError,
)
from millstream._loggers import get_logger
from millstream._producer.ignored_failures import ignore_failures
from millstream._producer.receipt import Receipt
from millstream._producer.sync_producer import Producer, connection_error
from millstream.celery import _names as names
from millstream.celery._bindings import LISTENERS, Bindings
from millstream.celery._deadlines import Call, Deadline
from millstream.celery._mailboxes import SHARED_TOPIC_CONFIGS, Mailboxes, address
from millstream.celery._priorities import step_of
from millstream.celery._probe import Probe
from millstream.celery._records import Outgoing, encode_envelope, seconds_until_due
from millstream.celery._revocation_topic import store_if_revocation
from millstream.celery._routing import Binding
from millstream.celery._settings import BrokerSettings
from millstream.celery._topics import Topics
from millstream.record.dead_letters import default_dead_letter_topic
from millstream.record.reserved_headers import CELERY_HEADER
from millstream.shared.limits import RECORD_BYTES_MAX
from millstream.shared.untraced import untraced

_log = get_logger("millstream.celery")
_CLOSE_TIMEOUT_S = 1.0
_WARN_AGAIN_S = 60.0
# The SDK replaces a lost connection, and a broker learns of a new topic setting, within a few
# pauses of this length.
_PAUSE_S = 0.1
_RECONNECT_PAUSES = 5
_NEW_LIMIT_PAUSES = 30
# For this long after a stored message, the producer is assumed to accept another without waiting.
_READY_S = 1.0


class _Send(NamedTuple):
    """A message for one topic."""

    topic: str
    body: bytes | str
    envelope: bytes
    # The address of the mailboxes in a shared topic. None: the topic is a queue's.
    key: bytes | None = None
    delay_s: float | None = None


class Broker:
    """One namespace of a cluster. It is thread-safe."""

    def __init__(
        self, settings: BrokerSettings, connect_timeout: float, mailboxes: Mailboxes
    ) -> None:
        self.settings = settings
        timeout = {"default.api.timeout.ms": int(connect_timeout * 1000)}
        self._producer = untraced(Producer({**timeout, **settings.producer}))
        ignore_failures(self._producer)  # Each publish reports its own outcome, even a timeout.
        self.topics = Topics(settings)
        self.bindings = Bindings(settings, self._producer, self.topics)
        self.mailboxes = mailboxes
        self.probe = Probe(settings, connect_timeout)
        self._warn_from = float("-inf")
        # When each topic has last stored a message.
        self._stored_at: dict[str, float] = {}

    def close(self) -> None:
        """Disconnect. The mailboxes stay open, because they are shared."""
        self.bindings.close()
        self.probe.close()
        self._producer.close(_CLOSE_TIMEOUT_S)

    def check_connected(self) -> None:
        """Raise the producer's error if it has lost the cluster. This sends no request."""
        for _ in range(_RECONNECT_PAUSES):
            if connection_error(self._producer) is None:
                return
            threading.Event().wait(_PAUSE_S)
        if (error := connection_error(self._producer)) is not None:
            raise type(error)(error.message, indeterminate=False)

    def topics_of(self, queue: str) -> dict[str, int]:
        """Return the topics of a durable queue with their priorities. They may not exist."""
        return names.queue_topics(self.settings.namespace, queue, self.settings.priority_steps)

    def create_queue(self, queue: str, deadline: Deadline) -> dict[str, int]:
        """Like ``topics_of``, but create the topics if necessary."""
        check_durable_name(queue)
        topics = self.topics_of(queue)
        for topic in topics:
            self.topics.ensure(topic, deadline=deadline)
        return topics

    def bind(self, binding: Binding, deadline: Deadline, *, is_temporary: bool) -> None:
        """Let a queue receive the matching messages from now on."""
        namespace = self.settings.namespace
        if not binding.exchange:
            self.mailboxes.bind(names.results_topic(namespace), binding, self.topics, deadline)
        elif (topic := self.builtin_topic(binding.exchange)) is not None:
            self.mailboxes.bind(topic, binding, self.topics, deadline)
        elif binding.exchange_type == "fanout" and is_temporary:
            self.mailboxes.bind(names.control_topic(namespace), binding, self.topics, deadline)
            self.bindings.add(binding._replace(routing_key="", queue=LISTENERS), deadline)
        else:
            check_durable_name(binding.queue)
            self.topics.ensure(names.queue_topic(namespace, binding.queue), deadline=deadline)
            self.bindings.add(binding, deadline)

    def builtin_topic(self, exchange: str) -> str | None:
        """Return the shared topic of one of Celery's own exchanges, or None for any other."""
        if exchange.endswith(".pidbox"):
            return names.control_topic(self.settings.namespace)
        if exchange in ("celeryev", current_app.conf.event_exchange):
            return names.events_topic(self.settings.namespace)
        return None

    def publish(
        self, message: Outgoing, exchange: str, routing_key: str, deadline: Deadline
    ) -> Receipt | None:
        """Store a message. Raises MillstreamError, or OperationalError if no queue receives it.

        A worker's main loop sends events and replies, and must not stall in an outage. For these,
        the method does not wait, and returns the receipt.
        """
        try:
            return self._publish(message, exchange, routing_key, deadline)
        except UnknownTopicError:
            self.topics.forget()
            raise

    def _publish(
        self, message: Outgoing, exchange: str, routing_key: str, deadline: Deadline
    ) -> Receipt | None:
        namespace = self.settings.namespace
        envelope = encode_envelope(message, exchange, routing_key)

        def to_mailboxes(topic: str) -> _Send:
            return _Send(topic, message.body, envelope, address(exchange, routing_key))

        def to_queue(queue: str) -> _Send:
            if queue == LISTENERS:
                return to_mailboxes(names.control_topic(namespace))
            if _is_result(message, queue):
                return to_mailboxes(names.results_topic(namespace))
            check_durable_name(queue)
            topic = names.queue_topic(namespace, queue, self._step_of(message))
            delay_s = seconds_until_due(message.headers, datetime.now(UTC))
            return _Send(topic, message.body, envelope, delay_s=delay_s)

        if exchange and (topic := self.builtin_topic(exchange)):
            if topic == names.control_topic(namespace):
                store_if_revocation(message, self._producer, self.topics, deadline)
            send = to_mailboxes(topic)
            receipt = self._begin(send, deadline)
            if topic == names.events_topic(namespace) or exchange.startswith("reply."):
                receipt.add_done_callback(partial(self._note_outcome, topic))
                return receipt
            self._finish(send, receipt, deadline)
            return None
        sends = [to_queue(queue) for queue in self._route(exchange, routing_key, deadline)]
        failed = self._store(sends, deadline)
        if failed:
            self.topics.forget()
            failed = self._store(failed, deadline)
        for error in failed.values():
            if len(failed) == len(sends):
                raise error
            # Kombu would retry an UnknownTopicError for all queues.
            raise OperationalError(f"only some of the queues have stored the message: {error}")
        return None

    def _step_of(self, message: Outgoing) -> int:
        priority = message.properties.get("priority")
        if not priority:
            return 0
        if not self.settings.priority_steps:
            _warn_of_ignored_priority()
            return 0
        return step_of(priority, self.settings.priority_steps)

    def _note_outcome(self, topic: str, receipt: Receipt) -> None:
        if (error := receipt.exception()) is None:
            self._stored_at[topic] = Real.monotonic()
        elif Real.monotonic() >= self._warn_from:
            self._warn_from = Real.monotonic() + _WARN_AGAIN_S
            if isinstance(error, RecordTooLargeError):
                error = self._with_command(error, [topic])
            _log.warning("could not send an event or a reply (logged once a minute): %s", error)

    def _store(self, sends: Iterable[_Send], deadline: Deadline) -> dict[_Send, UnknownTopicError]:
        """Send to several queues at once. Returns the sends whose topics have been deleted."""
        receipts, failed = [], {}
        for send in sends:
            try:
                receipts.append((send, self._begin(send, deadline)))
            except UnknownTopicError as error:
                failed[send] = error
        for send, receipt in receipts:
            try:
                self._finish(send, receipt, deadline)
            except UnknownTopicError as error:
                failed[send] = error
        return failed

    def _begin(self, send: _Send, deadline: Deadline) -> Receipt:
        """Pass a message to the producer.

        The producer may wait for metadata or memory, without regard to the caller's own timeout.
        The call then runs in another thread.
        """
        configs = None if send.key is None else SHARED_TOPIC_CONFIGS
        self.topics.ensure(send.topic, configs, deadline)
        if not deadline.is_chosen or self._is_ready(send):
            return self._buffer(send)
        call = Call(partial(self._buffer, send))
        call.start()
        if not call.wait(deadline):
            raise deadline.error(indeterminate=True)
        return call.result()

    def _is_ready(self, send: _Send) -> bool:
        stored_at = self._stored_at.get(send.topic)
        is_recent = stored_at is not None and Real.monotonic() < stored_at + _READY_S
        return is_recent and send.delay_s is None  # A delay may need the topic's retention.

    def _buffer(self, send: _Send) -> Receipt:
        headers = [(CELERY_HEADER, send.envelope)]
        partition = None if send.key is None else 0
        try:
            return self._producer.send(
                send.topic, send.body, send.key, headers, partition, delay=send.delay_s
            )
        except RecordTooLargeError as error:
            remedy = "raise max_request_size in broker_transport_options"
            if self.settings.producer["max.request.size"] == RECORD_BYTES_MAX:
                remedy = "no topic allows more, so store the data elsewhere and send a reference"
            raise RecordTooLargeError(f"{error.message}; {remedy}") from None

    def _finish(self, send: _Send, receipt: Receipt, deadline: Deadline) -> None:
        """Wait until a message is stored."""
        try:
            receipt.result(deadline.left())
        except RecordTooLargeError as error:
            self._store_with_higher_limit(send, error, deadline)
        self._stored_at[send.topic] = Real.monotonic()

    def _store_with_higher_limit(
        self, send: _Send, error: RecordTooLargeError, deadline: Deadline
    ) -> None:
        """Send a message again that exceeds its topic's limit, if that limit may be raised."""
        # A queue stops if a dead letter does not fit, so that topic comes first.
        topics = (send.topic,) if send.key else (default_dead_letter_topic(send.topic), send.topic)
        if self.settings.raises_limits:
            with suppress(PermissionDeniedError):
                self.topics.raise_limits(topics, deadline)
                for _ in range(_NEW_LIMIT_PAUSES):
                    with suppress(RecordTooLargeError):
                        self._begin(send, deadline).result(deadline.left())
                        return
                    threading.Event().wait(_PAUSE_S)
        raise self._with_command(error, topics[::-1])

    def _with_command(self, error: MillstreamError, topics: Iterable[str]) -> RecordTooLargeError:
        limit = self.settings.topic["max.message.bytes"]
        commands = " and ".join(
            f"`millstream topic alter-config {topic} --set max.message.bytes={limit}`"
            for topic in topics
        )
        return RecordTooLargeError(f"{error.message}; to raise the limit, run {commands}")

    def _route(self, exchange: str, routing_key: str, deadline: Deadline) -> set[str]:
        if exchange:
            queues = self.bindings.route(exchange, routing_key, deadline)
        else:
            queues = {routing_key} if routing_key else set()
        if not queues:
            raise OperationalError(
                f"the message was not sent, because no queue is bound to the exchange {exchange!r} "
                f"with the routing key {routing_key!r}; start a worker for the queue once"
            )
        return queues


@cache  # One warning is enough.
def _warn_of_ignored_priority() -> None:
    _log.warning(
        "ignoring the priorities of tasks; to use them, set the transport option priorities=True "
        "for all workers, and then for the senders"
    )


def _is_result(message: Outgoing, queue: str) -> bool:
    """Return True if a message for this queue is a result of the backend ``rpc://``."""
    return names.is_result_queue(queue) and "task" not in message.headers


def check_durable_name(queue: str) -> None:
    """Raise ChannelError if messages for this queue would be mistaken for ``rpc://`` results."""
    if names.is_result_queue(queue):
        raise ChannelError(
            f"the queue name {queue!r} is reserved, because UUIDs of versions 3 and 5 name the "
            "queues of rpc:// results; add a prefix to the name"
        )
