"""Commits of a group member, sent one at a time to keep their order.

This module does no I/O, and receives the monotonic time as ``now_ms``.
"""

from collections import deque
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Any

from millstream._client.commit_basis import CommitBasis
from millstream._client.offsets import OffsetAndMetadata, TopicPartition
from millstream._client.retry import pause_ms
from millstream._errors import (
    MillstreamError,
    StaleMemberEpochError,
    TimedOutError,
    UnknownTopicError,
)
from millstream._errors.base import MakeError
from millstream.v1 import group_coordinator_service_pb2 as pb

# The maximum number of pending commits. It is reached if commits outpace the coordinator.
COMMITS_WAITING_MAX = 10_000

OffsetsToCommit = Mapping[TopicPartition, tuple[bytes, OffsetAndMetadata]]


class CommitTicket:
    """A commit. Once ``done`` is true, ``errors`` holds the partitions that failed."""

    __slots__ = ("bases", "deadline_ms", "done", "errors", "listeners", "offsets", "reached")

    def __init__(self, offsets: OffsetsToCommit, deadline_ms: int) -> None:
        self.offsets = dict(offsets)
        self.deadline_ms = deadline_ms
        self.done = not offsets
        self.errors: dict[TopicPartition, MillstreamError] = {}
        # For the partitions that the consumer reads.
        self.bases: dict[TopicPartition, CommitBasis] = {}
        # The partitions whose position has reached the offset since the last seek. Any other offset
        # is left over from before that seek.
        self.reached: set[TopicPartition] = set()
        # Each is called once, when the commit is done.
        self.listeners: list[Callable[[CommitTicket], None]] = []

    def rewinds(self, name: TopicPartition) -> bool:
        """Return True if the offset may replace a higher one, because it follows a seek."""
        return name in self.reached and self.bases[name].is_sought

    def finish(self, errors: Mapping[TopicPartition, MillstreamError]) -> None:
        """Complete the commit. The offsets without an error were stored."""
        if self.done:
            return
        self.errors.update(errors)
        self.done = True
        for listener in self.listeners:
            listener(self)

    def fail(self, error: MillstreamError) -> None:
        """Fail all offsets that have no result yet."""
        self.finish(dict.fromkeys(self.offsets, error))

    def first_error(self) -> MillstreamError | None:
        """Return an error if any offset failed or has no result yet, and otherwise None."""
        if not self.done:
            return TimedOutError("the coordinator did not respond to the commit in time")
        return next(iter(self.errors.values()), None)


def offset_messages(ticket: CommitTicket, *, as_member: bool) -> list[pb.OffsetCommit]:
    """Return the offsets as Protobuf messages. A member's epoch takes the place of generations."""
    bases = {} if as_member else ticket.bases
    return [
        pb.OffsetCommit(
            topic=name.topic,
            topic_id=topic_id,
            partition=name.partition,
            offset=offset.offset,
            leader_epoch=offset.leader_epoch,
            metadata=offset.metadata,
            generation=bases[name].generation if name in bases else None,
            rewind=ticket.rewinds(name),
        )
        for name, (topic_id, offset) in ticket.offsets.items()
    ]


def sort_results(
    offsets: OffsetsToCommit, results: Iterable[Any], make_error: MakeError
) -> tuple[dict[TopicPartition, MillstreamError], dict[TopicPartition, MillstreamError]]:
    """Split a commit's errors into retriable and final errors, each by partition.

    A partition without a result counts as failed.
    """
    missing = make_error(1, "the coordinator's response has no result for this partition")
    outcome: dict[TopicPartition, MillstreamError | None] = dict.fromkeys(offsets, missing)
    for name, result in zip(offsets, results, strict=False):
        outcome[name] = (
            make_error(result.error, result.message, result.retry) if result.error else None
        )
    again: dict[TopicPartition, MillstreamError] = {}
    final: dict[TopicPartition, MillstreamError] = {}
    for name, error in outcome.items():
        if error is not None:
            # If the topic's id was known, the topic has been deleted: a retry cannot succeed, and
            # would delay the release of its partitions.
            deleted = isinstance(error, UnknownTopicError) and bool(offsets[name][0])
            (again if error.retriable and not deleted else final)[name] = error
    return again, final


class CommitQueue:
    """Commits of one member, oldest first."""

    def __init__(self, backoff_ms: int, make_error: MakeError) -> None:
        # The time at which to retry the failed commit, or None.
        self.retry_at_ms: int | None = None
        self._backoff_ms = backoff_ms
        self._make_error = make_error
        self._waiting: deque[CommitTicket] = deque()
        self._sent: CommitTicket | None = None
        self._sent_correlation_id = 0
        self._sent_epoch = 0
        self._attempts = 0

    def __len__(self) -> int:
        """Number of commits without a result."""
        return len(self._waiting) + (self._sent is not None)

    def pending(self) -> list[CommitTicket]:
        """Return the commits that are not done, oldest first."""
        tickets = [*([self._sent] if self._sent is not None else []), *self._waiting]
        return [ticket for ticket in tickets if not ticket.done]

    def add(self, ticket: CommitTicket) -> None:
        """Queue a commit. It fails at its deadline."""
        if len(self._waiting) >= COMMITS_WAITING_MAX:
            ticket.fail(TimedOutError("too many commits are pending", indeterminate=False))
        if not ticket.done:
            self._waiting.append(ticket)

    def next_to_send(self, now_ms: int) -> CommitTicket | None:
        """Return the commit to send now, or None while another one is in flight."""
        if self._sent is not None or not self._waiting:
            return None
        if self.retry_at_ms is not None and now_ms < self.retry_at_ms:
            return None
        self.retry_at_ms = None
        return self._waiting[0]

    def sent(self, correlation_id: int, member_epoch: int) -> None:
        """Record that the commit from ``next_to_send`` was sent."""
        self._sent = self._waiting.popleft()
        self._sent_correlation_id = correlation_id
        self._sent_epoch = member_epoch

    def stream_ended(self) -> None:
        """After the stream broke, retry the commit in flight before all others.

        A duplicate commit is harmless, even a rewind, because no later commit has been sent.
        """
        if self._sent is not None and not self._sent.done:
            self._waiting.appendleft(self._sent)
        self._sent = None

    def prepared(self, correlation_id: int, error: MillstreamError | None) -> None:
        """Handle the end of a call that has only prepared the commit, which is sent next."""
        if error is not None:
            self.failed(correlation_id, error)
        elif correlation_id == self._sent_correlation_id:
            self.stream_ended()

    def answered(
        self,
        correlation_id: int,
        results: Iterable[Any],
        member_epoch: int,
        owned: Collection[TopicPartition],
        now_ms: int,
    ) -> None:
        """Process the coordinator's response. Offsets to retry go to the front of the queue."""
        ticket = self._sent
        if ticket is None or correlation_id != self._sent_correlation_id:
            return
        self._sent = None
        again, final = sort_results(ticket.offsets, results, self._make_error)
        for name in [name for name in again if name not in owned]:
            # Another member owns the partition now: a late commit could move its offset back.
            final[name] = again.pop(name)
        if not again:
            self._attempts = 0
            ticket.finish({**ticket.errors, **final})
            return
        ticket.errors.update(final)
        ticket.offsets = {name: ticket.offsets[name] for name in again}
        self._waiting.appendleft(ticket)
        stale = all(isinstance(error, StaleMemberEpochError) for error in again.values())
        if stale and member_epoch != self._sent_epoch:
            return  # retry immediately with the newer epoch, which is known already
        delay_ms = pause_ms(self._backoff_ms, self._attempts)
        self._attempts += 1
        self.retry_at_ms = now_ms + delay_ms

    def failed(self, correlation_id: int, error: MillstreamError) -> None:
        """Handle a failure of the whole commit request."""
        ticket = self._sent
        if ticket is not None and correlation_id == self._sent_correlation_id:
            self._sent = None
            ticket.fail(error)

    def fail_topic(self, topic: str, error: MillstreamError) -> bool:
        """Fail the waiting offsets of a topic, given by name or hexadecimal id.

        Returns True if there were any.
        """
        found = False
        for ticket in tuple(self._waiting):
            for name, (topic_id, _) in tuple(ticket.offsets.items()):
                if topic in (name.topic, topic_id.hex()):
                    found = True
                    del ticket.offsets[name]
                    ticket.errors[name] = error
            if not ticket.offsets:
                self._waiting.remove(ticket)
                ticket.finish({})
        return found

    def expire(self, now_ms: int) -> bool:
        """Fail commits whose deadline has passed. Returns True if one of them was in flight."""
        tickets = [*self._waiting, *([self._sent] if self._sent is not None else [])]
        overdue = [ticket for ticket in tickets if now_ms >= ticket.deadline_ms and not ticket.done]
        for ticket in overdue:
            ticket.fail(TimedOutError("the coordinator did not respond to the commit in time"))
        self._waiting = deque(ticket for ticket in self._waiting if not ticket.done)
        return any(ticket is self._sent for ticket in overdue)

    def next_expiry_ms(self) -> int | None:
        """Return the earliest deadline, or None if no commit is pending."""
        deadlines = [ticket.deadline_ms for ticket in self._waiting]
        if self._sent is not None and not self._sent.done:
            deadlines.append(self._sent.deadline_ms)
        return min(deadlines, default=None)

    def fail_all(self, error: MillstreamError) -> None:
        """Fail all commits, because the member left the group or lost its session."""
        tickets = self.pending()
        self._waiting.clear()
        self._sent = None
        self.retry_at_ms = None
        for ticket in tickets:
            ticket.fail(error)
