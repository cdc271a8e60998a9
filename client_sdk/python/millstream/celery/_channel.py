"""Kombu's channel: the methods of AMQP, on top of topics, a share group and mailboxes."""

import functools
import uuid
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple, Protocol, cast

from amqp.protocol import queue_declare_ok_t
from kombu.exceptions import ChannelError, OperationalError
from kombu.message import Message
from kombu.transport.base import StdChannel

from millstream import Job
from millstream._errors import (
    InvalidConfigError,
    InvalidRequestError,
    MillstreamError,
    UnknownTopicError,
)
from millstream._loggers import get_logger
from millstream._producer.receipt import Receipt
from millstream.celery import _names as names
from millstream.celery._broker import Broker, check_durable_name
from millstream.celery._connections import WithoutRetries
from millstream.celery._deadlines import Deadline
from millstream.celery._mailboxes import Mailbox, Mailboxes
from millstream.celery._messages import MailboxMessage, TaskMessage
from millstream.celery._polling import Poller
from millstream.celery._receiver import Receiver
from millstream.celery._records import Outgoing
from millstream.celery._routing import EXCHANGE_TYPES, Binding
from millstream.celery._settings import in_celery_terms

_log = get_logger("millstream.celery")
# How long closing waits for the last event or reply.
_CLOSE_TIMEOUT_S = 5.0


class BrokerConnectionError(Exception):
    """An operation has failed, and it is safe for Kombu to reconnect and try it again."""


def _reconnecting[**P, T](method: Callable[P, T]) -> Callable[P, T]:
    """Raise the SDK's errors as BrokerConnectionError, after which a worker reconnects.

    A pooled connection belongs to a caller who has waited long enough. It raises OperationalError,
    which Kombu does not retry.
    """

    @functools.wraps(method)
    def call(*args: P.args, **options: P.kwargs) -> T:
        try:
            return method(*args, **options)
        except MillstreamError as error:
            channel = cast("Channel", args[0])
            kind = OperationalError if channel.is_pooled else BrokerConnectionError
            raise kind(in_celery_terms(str(error))) from error

    return call


class ChannelOwner(Protocol):
    """The parts of a transport that its channels use."""

    client: Any
    is_pooled: bool
    channels: list[Any]
    exchange_types: dict[str, str]
    temporary_queues: set[str]

    @property
    def broker(self) -> Broker:
        """The clients of this process."""

    @property
    def mailboxes(self) -> Mailboxes:
        """The mailboxes of this process."""

    def connect(
        self, timeout: float | None = None, *, retries: bool = True
    ) -> tuple[Broker, Deadline]:
        """Begin a call. Returns the clients, and the deadline for all steps of the call."""

    @property
    def is_inherited(self) -> bool:
        """True in a child process that was forked after the transport was created."""

    def waker(self) -> Callable[[], None]:
        """Return a function with which any thread can report that a message has arrived."""


class _Subscription(NamedTuple):
    queue: str
    callback: Callable[[Message], object]
    no_ack: bool
    # A temporary queue has a mailbox, and a durable one has topics with their priorities.
    mailbox: Mailbox | None
    topics: dict[str, int]


class Channel(StdChannel):
    """Acknowledgements are thread-safe. All other methods belong to one thread at a time."""

    def __init__(self, transport: ChannelOwner) -> None:
        self._transport = transport
        # Kombu recognizes a closed channel by None.
        self.connection: ChannelOwner | None = transport
        self.channel_id = len(transport.channels) + 1
        # The delivered tasks, by delivery tag. Running tasks stay here after the channel closes.
        self.unsettled: dict[int, TaskMessage] = {}
        self._subscriptions: dict[str, _Subscription] = {}
        self._by_topic: dict[str, _Subscription] = {}
        self._prefetch_count = 0
        self._receiver: Receiver | None = None
        self._retired: list[Receiver] = []
        self._last_receipt: Receipt | None = None
        self._pollers: dict[str, Poller] = {}
        self.is_pooled = transport.is_pooled
        # Kombu declares a message's queues before it passes on the timeout, and retries each
        # declaration separately. Their bindings therefore wait here until the next ``_connect``.
        self._postponed: list[Binding] = []
        # True from ``prepare_message`` until the next ``_connect``.
        self._is_publishing = False

    def _connect(
        self, timeout: float | None = None, *, retries: bool = True
    ) -> tuple[Broker, Deadline]:
        """Begin a call that needs the cluster, and complete the earlier declarations."""
        self._is_publishing = False
        bindings, self._postponed = self._postponed, []
        try:
            broker, deadline = self._transport.connect(timeout, retries=retries)
            for binding in bindings:
                is_temporary = binding.queue in self._transport.temporary_queues
                broker.bind(binding, deadline, is_temporary=is_temporary)
        except BaseException:
            if bindings and (client := self._transport.client) is not None:
                client.declared_entities.clear()  # Kombu then declares them again.
            raise
        return broker, deadline

    # ---- exchanges and queues

    def exchange_declare(self, exchange: str, type: str = "direct", **_: Any) -> None:
        """Remember the type of an exchange. The cluster stores only its bindings."""
        if type not in EXCHANGE_TYPES:
            self._is_publishing = False
            raise ChannelError(f"the exchange {exchange!r} has the unsupported type {type!r}")
        self._transport.exchange_types[exchange] = type

    @_reconnecting
    def queue_declare(
        self,
        queue: str = "",
        passive: bool = False,
        exclusive: bool = False,
        auto_delete: bool = False,
        **_: Any,
    ) -> queue_declare_ok_t:
        """Declare a queue, or with ``passive`` count its tasks. Its first use creates the topic."""
        queue = queue or f"amq.gen-{uuid.uuid4()}"
        if passive:
            return queue_declare_ok_t(queue, self._count_waiting(queue), 0)
        if exclusive or auto_delete:
            self._transport.temporary_queues.add(queue)
            if names.is_result_queue(queue):
                # Celery declares this queue before each task, and would retry that forever.
                self._postponed.append(Binding("", "direct", queue, queue))
        else:
            check_durable_name(queue)
        return queue_declare_ok_t(queue, 0, 0)

    def _count_waiting(self, queue: str) -> int:
        broker, _ = self._connect()
        if (mailbox := broker.mailboxes.find(queue)) is not None:
            return broker.mailboxes.count(mailbox)
        try:
            return broker.topics.count_waiting(list(broker.topics_of(queue)))
        except UnknownTopicError:
            raise ChannelError(
                f"NOT_FOUND - no queue {queue!r}", (50, 10), "Channel.queue_declare", "404"
            ) from None

    @_reconnecting
    def queue_bind(self, queue: str, exchange: str = "", routing_key: str = "", **_: Any) -> None:
        """Bind a queue to an exchange."""
        if exchange:
            self._postponed.append(self._binding(queue, exchange, routing_key))
            if not self._is_publishing:
                self._connect()

    @_reconnecting
    def queue_unbind(self, queue: str, exchange: str = "", routing_key: str = "", **_: Any) -> None:
        """Remove a binding."""
        broker, deadline = self._connect()
        binding = self._binding(queue, exchange, routing_key)
        if (mailbox := broker.mailboxes.find(queue)) is not None:
            mailbox.bindings -= {binding}
        else:
            broker.bindings.remove(binding, deadline)

    def _binding(self, queue: str, exchange: str, routing_key: str | None) -> Binding:
        exchange_type = self._transport.exchange_types.get(exchange, "direct")
        return Binding(exchange, exchange_type, routing_key or "", queue)

    @_reconnecting
    def queue_purge(self, queue: str, **_: Any) -> int:
        """Discard the waiting messages of a queue, and return their number."""
        broker = self._connect()[0]
        if (mailbox := broker.mailboxes.find(queue)) is None:
            return broker.topics.purge(broker.topics_of(queue))
        return broker.mailboxes.purge(mailbox)

    @_reconnecting
    def queue_delete(self, queue: str, if_empty: bool = False, **_: Any) -> None:
        """Delete the messages and the bindings of a queue. Its empty topics remain."""
        if if_empty and self._count_waiting(queue):
            return
        broker, deadline = self._connect()
        if broker.mailboxes.find(queue) is not None:
            broker.mailboxes.delete(queue)
        else:
            broker.bindings.remove_queue(queue, deadline)
            self.queue_purge(queue)

    def after_reply_message_received(self, queue: str) -> None:
        """Delete the mailbox for the replies to a remote-control command."""
        self._transport.mailboxes.delete(queue)

    # ---- publishing

    def prepare_message(
        self,
        body: bytes | str,
        priority: int | None = None,
        content_type: str | None = None,
        content_encoding: str | None = None,
        headers: dict[str, Any] | None = None,
        properties: dict[str, Any] | None = None,
    ) -> Outgoing:
        """Return the argument of ``basic_publish``."""
        self._is_publishing = True
        properties = {} if properties is None else properties
        properties["priority"] = priority or 0
        return Outgoing(body, content_type, content_encoding, headers or {}, properties)

    def basic_publish(
        self,
        message: Outgoing,
        exchange: str = "",
        routing_key: str = "",
        timeout: float | WithoutRetries | None = None,
        **_: Any,
    ) -> None:
        """Return once the message is stored, or raise OperationalError.

        Kombu does not retry that error. The SDK has already retried without the risk of a
        duplicate, whereas a new attempt could store a task twice.
        """
        try:
            if isinstance(timeout, WithoutRetries):
                broker, deadline = self._connect(timeout.timeout, retries=False)
            else:
                broker, deadline = self._connect(timeout)
        except MillstreamError as error:
            reason = in_celery_terms(str(error))
            raise OperationalError(f"the message was not stored: {reason}") from error
        try:
            receipt = broker.publish(message, exchange or "", routing_key or "", deadline)
        except UnknownTopicError as error:  # Nothing was stored, and a retry creates the topic.
            raise BrokerConnectionError(str(error)) from error
        except MillstreamError as error:
            outcome = "may not have been stored" if error.indeterminate else "was not stored"
            raise OperationalError(f"the message {outcome}: {error}") from error
        if receipt is not None:
            self._last_receipt = receipt

    # ---- consuming

    @property
    def task_topics(self) -> frozenset[str]:
        """The topics of the durable queues that this channel consumes. Any thread may ask."""
        return frozenset(self._by_topic)

    def basic_qos(
        self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False
    ) -> None:
        """Limit the number of unacknowledged tasks of all queues together. Zero: no limit."""
        self._prefetch_count = prefetch_count
        if self._receiver is not None:
            self._receiver.set_prefetch_count(prefetch_count)

    @_reconnecting
    def basic_consume(
        self,
        queue: str,
        no_ack: bool,
        callback: Callable[[Message], object],
        consumer_tag: str,
        **_: Any,
    ) -> str:
        """Begin to deliver the messages of a queue."""
        broker, deadline = self._connect()
        wake = self._transport.waker()
        if (mailbox := broker.mailboxes.find(queue)) is not None:
            mailbox.wake = wake
            subscription = _Subscription(queue, callback, no_ack, mailbox, {})
        else:
            topics = broker.create_queue(queue, deadline)
            subscription = _Subscription(queue, callback, no_ack, None, topics)
            self._by_topic.update(dict.fromkeys(topics, subscription))
            self._retire_receiver()
        self._subscriptions[consumer_tag] = subscription
        wake()
        return consumer_tag

    def basic_cancel(self, consumer_tag: str, **_: Any) -> None:
        """Stop delivering the messages of a queue."""
        subscription = self._subscriptions.pop(consumer_tag, None)
        if subscription is None:
            return
        if subscription.mailbox is None:
            for topic in subscription.topics:
                self._by_topic.pop(topic, None)
            self._retire_receiver()
            self._transport.waker()()
        else:
            subscription.mailbox.wake = None
            # Celery cancels its consumer after each result, while other results are still to come.
            if not (names.is_result_queue(subscription.queue) or self._transport.is_inherited):
                self._transport.mailboxes.delete(subscription.queue)

    def _retire_receiver(self) -> None:
        """The topics of a receiver are fixed. The next delivery starts one for the new topics."""
        receiver, self._receiver = self._receiver, None
        if receiver is not None:
            receiver.retire()
            self._retired = [*(one for one in self._retired if not one.is_closed), receiver]

    @_reconnecting
    def basic_get(self, queue: str, no_ack: bool = False, **_: Any) -> Message | None:
        """Return the next message of a queue, or None."""
        broker, deadline = self._connect()
        if (mailbox := broker.mailboxes.find(queue)) is not None:
            return self._next_of(mailbox, deadline)
        if queue not in self._pollers or self._pollers[queue].is_inherited:
            self._pollers[queue] = Poller(broker.settings, broker.create_queue(queue, deadline))
        while (polled := self._poll(self._pollers[queue])) is not None:
            if (message := self._open(*polled)) is not None:
                if no_ack:
                    message.on_ack()
                return message
        return None

    def _poll(self, poller: Poller) -> tuple[Receiver, Job] | None:
        """A consumer of this channel may have prefetched the queue's oldest messages."""
        if self._receiver is not None and (job := self._receiver.take(poller.topics)) is not None:
            return self._receiver, job
        job = poller.poll()
        return None if job is None else (poller.receiver, job)

    def _next_of(self, mailbox: Mailbox, deadline: Deadline | None = None) -> Message | None:
        while (record := mailbox.owner.take(mailbox, deadline)) is not None:
            try:
                return MailboxMessage(self, mailbox, record)
            except ValueError as error:
                _log.warning("skipping a message for %s: %s", mailbox.name, error)
        return None

    def deliver_from_mailbox(self) -> bool:
        """Pass one message of a temporary queue to its consumer. Returns False if there is none."""
        for subscription in list(self._subscriptions.values()):
            if subscription.mailbox and (message := self._next_of(subscription.mailbox)):
                subscription.callback(message)
                return True
        return False

    def deliver_task(self) -> bool:
        """Pass one message of a durable queue to its consumer. Returns False if there is none."""
        # The signal handler of a cold shutdown may cancel the consumers during this call.
        subscriptions = self._by_topic.copy()
        if not subscriptions:
            return False
        try:
            receiver = self._receiver or self._start_receiver()
            job = receiver.take()
        except (InvalidConfigError, InvalidRequestError) as error:
            raise OperationalError(f"cannot receive tasks: {error}") from error
        except MillstreamError as error:
            self._retire_receiver()
            raise BrokerConnectionError(str(error)) from error
        if job is None:
            return False
        if (message := self._open(receiver, job)) is not None:
            subscription = subscriptions[job.topic]
            if subscription.no_ack:
                message.on_ack()
            subscription.callback(message)
        return True

    def _open(self, receiver: Receiver, job: Job) -> TaskMessage | None:
        """Return the message in a job, or make the job a dead letter if it has none."""
        try:
            message = TaskMessage(self, receiver, job)
        except ValueError as error:
            _log.error("rejecting offset %d of %s: %s", job.offset, job.topic, error)
            receiver.settle(functools.partial(job.reject, error=str(error)))
            return None
        self.unsettled[message.delivery_tag] = message
        return message

    def _start_receiver(self) -> Receiver:
        settings = self._transport.broker.settings
        wake = self._transport.waker()
        steps = {topic: one.topics[topic] for topic, one in sorted(self._by_topic.items())}
        self._receiver = Receiver(settings, list(steps), self._prefetch_count, wake, steps)
        return self._receiver

    def basic_ack(self, delivery_tag: int | None, multiple: bool = False) -> None:
        """Accept a task, and with ``multiple`` all earlier ones."""
        if delivery_tag is None:
            return
        tags = [tag for tag in list(self.unsettled) if tag <= delivery_tag] if multiple else []
        for tag in tags or [delivery_tag]:
            if (message := self.unsettled.get(tag)) is not None:
                message.on_ack()

    def basic_reject(self, delivery_tag: int | None, requeue: bool = False) -> None:
        """Deliver a task again, or make it a dead letter."""
        if delivery_tag is not None and (message := self.unsettled.get(delivery_tag)) is not None:
            message.on_reject(requeue=requeue)

    # ---- closing

    def close(self) -> None:
        """Cancel all consumers, and release the messages that are not a worker's tasks."""
        if self.connection is None:
            return
        for consumer_tag in list(self._subscriptions):
            self.basic_cancel(consumer_tag)
        self.connection = None
        self._transport.channels.remove(self)
        for message in list(self.unsettled.values()):
            if message.request is None:
                message.release("the consumer closed without acknowledging the message")
        for poller in self._pollers.values():
            if not poller.is_inherited:
                poller.retire()
                self._retired.append(poller.receiver)
        if self._transport.is_inherited:
            return
        if any(binding.exchange for binding in self._postponed):  # No publish has followed.
            try:
                self._connect()
            except MillstreamError as error:
                _log.warning("could not store a binding: %s", error)
        self.wait_for_outcomes()
        if self._last_receipt is not None:
            with suppress(MillstreamError):  # A failure is logged when it happens.
                self._last_receipt.result(_CLOSE_TIMEOUT_S)

    def wait_for_outcomes(self) -> None:
        """Wait until the outcomes of cancelled consumers are confirmed."""
        for receiver in self._retired:
            receiver.wait_closed()
