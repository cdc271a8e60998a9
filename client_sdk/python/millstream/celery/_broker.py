"""The clients of one namespace, and how they publish a message."""

from collections.abc import Callable, Iterable
from datetime import UTC, datetime
from functools import partial

from celery import current_app
from kombu.exceptions import ChannelError, OperationalError

from millstream._client.clock import Real
from millstream._errors import UnknownTopicError
from millstream._loggers import get_logger
from millstream._producer.receipt import Receipt
from millstream._producer.sync_producer import Producer
from millstream.celery import _names as names
from millstream.celery._bindings import LISTENERS, Bindings
from millstream.celery._mailboxes import SHARED_TOPIC_CONFIGS, Mailboxes, address
from millstream.celery._records import Outgoing, encode_envelope, seconds_until_due
from millstream.celery._revocation_topic import store_if_revocation
from millstream.celery._routing import Binding
from millstream.celery._settings import BrokerSettings
from millstream.celery._topics import Topics
from millstream.record.reserved_headers import CELERY_HEADER

_log = get_logger("millstream.celery")
_CLOSE_TIMEOUT_S = 1.0
_WARN_AGAIN_S = 60.0
_Send = Callable[[], Receipt]


class Broker:
    """One namespace of a cluster. It is thread-safe."""

    def __init__(
        self, settings: BrokerSettings, connect_timeout: float | None, mailboxes: Mailboxes
    ) -> None:
        self.settings = settings
        timeout = {"default.api.timeout.ms": int(connect_timeout * 1000)} if connect_timeout else {}
        self._producer = Producer({**timeout, **settings.producer})
        self.topics = Topics(settings)
        self.bindings = Bindings(settings, self._producer, self.topics)
        self.mailboxes = mailboxes
        self._warn_from = float("-inf")

    def close(self) -> None:
        """Disconnect. The mailboxes stay open, because they are shared."""
        self.bindings.close()
        self._producer.close(_CLOSE_TIMEOUT_S)

    def queue_topic(self, queue: str) -> str:
        """Return the topic of a durable queue, which is created if necessary."""
        check_durable_name(queue)
        topic = names.queue_topic(self.settings.namespace, queue)
        self.topics.ensure(topic)
        return topic

    def bind_mailbox(self, topic: str, binding: Binding) -> None:
        """Let a mailbox receive the matching messages of a shared topic from now on."""
        self.mailboxes.bind(topic, binding, self.topics)

    def builtin_topic(self, exchange: str) -> str | None:
        """Return the shared topic of one of Celery's own exchanges, or None for any other."""
        if exchange.endswith(".pidbox"):
            return names.control_topic(self.settings.namespace)
        if exchange in ("celeryev", current_app.conf.event_exchange):
            return names.events_topic(self.settings.namespace)
        return None

    def publish(self, message: Outgoing, exchange: str, routing_key: str) -> Receipt | None:
        """Store a message. Raises MillstreamError, or OperationalError if no queue receives it.

        A worker's main loop sends events and replies, and must not stall in an outage. For these,
        the method does not wait, and returns the receipt.
        """
        try:
            return self._publish(message, exchange, routing_key)
        except UnknownTopicError:
            self.topics.forget()
            raise

    def _publish(self, message: Outgoing, exchange: str, routing_key: str) -> Receipt | None:
        namespace = self.settings.namespace
        headers = [(CELERY_HEADER, encode_envelope(message, exchange, routing_key))]

        def send_to_mailboxes(topic: str) -> Receipt:
            self.topics.ensure(topic, SHARED_TOPIC_CONFIGS)
            key = address(exchange, routing_key)
            return self._producer.send(topic, message.body, key, headers, partition=0)

        def send_to_queue(queue: str) -> Receipt:
            if queue == LISTENERS:
                return send_to_mailboxes(names.control_topic(namespace))
            if _is_result(message, queue):
                return send_to_mailboxes(names.results_topic(namespace))
            delay = seconds_until_due(message.headers, datetime.now(UTC))
            topic = self.queue_topic(queue)
            return self._producer.send(topic, message.body, headers=headers, delay=delay)

        if exchange and (topic := self.builtin_topic(exchange)):
            if topic == names.control_topic(namespace):
                store_if_revocation(message, self._producer, self.topics)
            receipt = send_to_mailboxes(topic)
            if topic == names.events_topic(namespace) or exchange.startswith("reply."):
                receipt.add_done_callback(self._report_failure)
                return receipt
            receipt.result()
            return None
        sends = [partial(send_to_queue, queue) for queue in self._route(exchange, routing_key)]
        failed = self._store(sends)
        if failed:
            self.topics.forget()
            failed = self._store(failed)
        for error in failed.values():
            if len(failed) == len(sends):
                raise error
            # Kombu would retry an UnknownTopicError for all queues.
            raise OperationalError(f"only some of the queues have stored the message: {error}")
        return None

    def _report_failure(self, receipt: Receipt) -> None:
        if (error := receipt.exception()) is not None and Real.monotonic() >= self._warn_from:
            self._warn_from = Real.monotonic() + _WARN_AGAIN_S
            _log.warning("could not send an event or a reply (logged once a minute): %s", error)

    def _store(self, sends: Iterable[_Send]) -> dict[_Send, UnknownTopicError]:
        """Send to several queues at once. Returns the sends whose topics have been deleted."""
        receipts, failed = {}, {}
        for send in sends:
            try:
                receipts[send] = send()
            except UnknownTopicError as error:
                failed[send] = error
        for send, receipt in receipts.items():
            try:
                receipt.result()
            except UnknownTopicError as error:
                failed[send] = error
        return failed

    def _route(self, exchange: str, routing_key: str) -> set[str]:
        if exchange:
            queues = self.bindings.route(exchange, routing_key)
        else:
            queues = {routing_key} if routing_key else set()
        if not queues:
            raise OperationalError(
                f"the message was not sent, because no queue is bound to the exchange {exchange!r} "
                f"with the routing key {routing_key!r}; start a worker for the queue once"
            )
        return queues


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
