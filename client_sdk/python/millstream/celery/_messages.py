"""The messages that a channel delivers, and what their acknowledgements do."""

from collections.abc import Callable
from itertools import count
from typing import Any

from kombu.message import Message

from millstream import Job
from millstream._fetch.records import ConsumerRecord
from millstream.celery import _dead_letter_errors as errors
from millstream.celery._mailboxes import Mailbox
from millstream.celery._receiver import Receiver
from millstream.celery._records import decode

_delivery_tags = count(1)


class MailboxMessage(Message):
    """A message of a temporary queue. It has no lock, and so no delivery tag."""

    def __init__(self, channel: Any, mailbox: Mailbox, record: ConsumerRecord) -> None:
        arguments = decode(record.value, record.headers)
        super().__init__(channel=channel, **arguments)
        self._mailbox = mailbox
        self._record = record

    def reject(self, requeue: bool = False) -> None:
        """Return the message to its mailbox, or drop it."""
        super().reject(requeue)
        if requeue:
            self._mailbox.put(self._record)

    def requeue(self) -> None:
        """Return the message to its mailbox."""
        self.reject(requeue=True)


class TaskMessage(Message):
    """A message of a durable queue, which is locked until it is settled."""

    def __init__(self, channel: Any, receiver: Receiver, job: Job) -> None:
        arguments = decode(job.value, job.headers)
        arguments["delivery_info"]["redelivered"] = job.attempt > 1
        super().__init__(channel=channel, delivery_tag=next(_delivery_tags), **arguments)
        self.receiver = receiver
        self._job = job
        # Celery's request, if a worker has created one. The worker then decides what becomes of
        # the message when its channel closes.
        self.request: Any = None
        # Whether a custom strategy holds the task, so that Celery cannot know if it has started.
        self.has_custom_strategy = False
        # Whether ``ack`` waits for the cluster's confirmation.
        self.confirms_ack = False
        # The texts of ``_dead_letter_errors`` for ``reject`` without and with ``requeue``.
        self.reject_reason = ""
        self.requeue_error = errors.REQUEUED

    @property
    def sent_ms(self) -> int:
        """When the task was sent, in milliseconds since 1970."""
        return self._job.timestamp_ms

    @property
    def is_settled(self) -> bool:
        """True once the task has an outcome."""
        return self.delivery_tag not in self.channel.unsettled

    @property
    def lock_lost(self) -> bool:
        """True if the lock is known to be lost, so that another worker may have the task."""
        return self._job.lock_lost

    def on_ack(self) -> None:
        """Accept the task."""
        self._settle(lambda: self.receiver.accept(self._job))
        if self.confirms_ack:
            self.receiver.confirm()

    def on_reject(self, *, requeue: bool) -> None:
        """Deliver the task again, unless this was its last attempt, or make it a dead letter."""
        if requeue:
            self.release(self.requeue_error)
        else:
            reason = self.reject_reason
            if self.request is None and "task" in self.headers:
                reason = errors.NOT_REGISTERED
            error = self._error(errors.rejection(reason))
            self._settle(lambda: self._job.reject(error=error))

    def release(self, reason: str, delay_s: float = 0) -> None:
        """Report that the attempt has failed."""
        self._settle(lambda: self._job.release(delay=delay_s, error=self._error(reason)))

    def _error(self, reason: str) -> str:
        """Return the error for a dead letter."""
        if "task" not in self.headers:
            return reason
        return errors.with_task(reason, self.headers["task"], self.headers.get("id"))

    def give_back(self) -> None:
        """Report that the task has not started, so that this delivery does not count."""
        self._settle(self._job.give_back)

    def _settle(self, outcome: Callable[[], None]) -> None:
        if self.channel.unsettled.pop(self.delivery_tag, None) is not None:
            self.request = None  # The request refers to this message.
            self.receiver.settle(outcome)
