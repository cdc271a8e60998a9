"""A consumer's manual and automatic commits, with or without group membership.

This module does no I/O, and receives the monotonic time as ``now_ms``.
"""

from collections.abc import Iterable

from millstream._client import methods
from millstream._client.config import ConsumerConfig
from millstream._client.offsets import OffsetAndMetadata, TopicPartition
from millstream._consumer.effects import UnaryCall
from millstream._errors import InvalidConfigError, MillstreamError
from millstream._errors.base import MakeError
from millstream._fetch.fetcher import Fetcher
from millstream._fetch.partition import OffsetAndEpoch
from millstream._group.commits import (
    CommitQueue,
    CommitTicket,
    OffsetsToCommit,
    offset_messages,
)
from millstream._group.session import GroupSession
from millstream._loggers import get_logger
from millstream.v1 import group_coordinator_service_pb2

_log = get_logger("millstream")


class CommitSender:
    """Sends commits in order, with or without group membership, depending on the subscription."""

    def __init__(
        self, fetcher: Fetcher, group: GroupSession, config: ConsumerConfig, make_error: MakeError
    ) -> None:
        self._fetcher = fetcher
        self._group = group
        self._config = config
        # Commits without membership, and the last correlation id used for them.
        self._queue = CommitQueue(config.retry_backoff_ms, make_error)
        self._correlation_id = 0

    @property
    def possible(self) -> bool:
        """True if there is a group to commit for."""
        return bool(self._config.group_id)

    def consumed_offsets(self) -> dict[TopicPartition, OffsetAndMetadata]:
        """The offsets to commit for all partitions with a position."""
        return {
            name: as_commit(partition.position)
            for name, partition in self._fetcher.partitions.items()
            if partition.position is not None
        }

    def commit(
        self, offsets: OffsetsToCommit, as_member: bool, now_ms: int, deadline_ms: int
    ) -> CommitTicket:
        """Commit after all earlier commits. Raises InvalidConfigError without a group."""
        if not self.possible:
            raise InvalidConfigError("commit() needs group.id")
        if as_member:
            ticket = self._group.commit(offsets, now_ms, deadline_ms)
        else:
            ticket = self._queue.add(offsets, deadline_ms)
            known = self._fetcher.partitions
            ticket.generations = {name: known[name].generation for name in offsets if name in known}
        self._note(ticket)
        return ticket

    def _note(self, ticket: CommitTicket) -> None:
        """Update the partitions' committed offsets when the commit is done."""
        offsets = dict(ticket.offsets)

        def done(ticket: CommitTicket) -> None:
            for name, (topic_id, offset) in offsets.items():
                partition = self._fetcher.partitions.get(name)
                if partition is None or partition.topic_id != topic_id or name in ticket.errors:
                    continue
                partition.committed = max(offset.offset, partition.committed or 0)

        if ticket.done:
            done(ticket)
        else:
            ticket.listeners.append(done)

    def fail_all(self, error: MillstreamError) -> None:
        """Fail the pending commits that are made without membership."""
        self._queue.fail_all(error)

    def next_tick_ms(self) -> int | None:
        """Return the time at which ``take`` must next be called, or None if no timer is needed."""
        times = (self._queue.next_expiry_ms(), self._queue.retry_at_ms)
        return min((time for time in times if time is not None), default=None)

    def take(self, now_ms: int) -> UnaryCall | None:
        """Return the call that is due for a commit without membership."""
        self._queue.expire(now_ms)
        ticket = self._queue.next_to_send(now_ms)
        if ticket is None:
            return None
        self._correlation_id += 1
        correlation_id = self._correlation_id
        self._queue.sent(correlation_id, 0)
        request = group_coordinator_service_pb2.CommitOffsetsRequest(
            group_id=self._config.group_id, offsets=offset_messages(ticket)
        )
        timeout_ms = max(1, ticket.deadline_ms - now_ms)

        def answered(
            response: group_coordinator_service_pb2.CommitOffsetsResponse | None,
            error: MillstreamError | None,
            now_ms: int,
        ) -> None:
            if response is None:
                assert error is not None
                self._queue.failed(correlation_id, error)
            else:
                self._queue.answered(
                    correlation_id, response.results, 0, ticket.offsets.keys(), now_ms
                )

        return UnaryCall(methods.COMMIT_OFFSETS, request, True, timeout_ms, answered)


class AutoCommit:
    """Commits processed records at the configured interval, when the application polls."""

    def __init__(self, commits: CommitSender, fetcher: Fetcher, config: ConsumerConfig) -> None:
        self._commits = commits
        self._fetcher = fetcher
        self._enabled = config.enable_auto_commit and commits.possible
        self._interval_ms = config.auto_commit_interval_ms
        self._timeout_ms = config.request_timeout_ms
        self._due_at_ms: int | None = None
        # The last automatic commit; the next one starts after it is done.
        self._ticket: CommitTicket | None = None
        # True if a commit is due and the running iteration was stopped for that reason.
        self._called_back = False

    def polled(self, as_member: bool, now_ms: int) -> bool:
        """Start a commit if one is due. Called when the application polls.

        Returns True if there may be a commit to send, or a new ``next_tick_ms``.
        """
        if not self._enabled:
            return False
        called_back, self._called_back = self._called_back, False
        due_ms = self._due_at_ms
        if due_ms is not None and now_ms < due_ms:
            return called_back
        self._due_at_ms = now_ms + self._interval_ms
        if due_ms is not None and (self._ticket is None or self._ticket.done):
            self._ticket = self.commit_now(list(self._fetcher.partitions), as_member, now_ms)
        return True

    def tick(self, waiting: bool, as_member: bool, now_ms: int) -> bool:
        """Return True if a commit is due, so that the application must poll again."""
        due = self._due_at_ms is not None and now_ms >= self._due_at_ms
        if not due or self._called_back:
            return False
        if waiting:
            self.polled(as_member, now_ms)
            return False
        self._called_back = True
        return True

    def next_tick_ms(self) -> int | None:
        """Return the time at which ``tick`` must next be called, or None if no timer is needed."""
        return None if self._called_back else self._due_at_ms

    def commit_now(
        self, names: Iterable[TopicPartition], as_member: bool, now_ms: int
    ) -> CommitTicket | None:
        """Commit the processed records of these partitions. Returns None if no commit is needed."""
        if not self._enabled:
            return None
        offsets = {}
        for name in names:
            partition = self._fetcher.partitions.get(name)
            if partition is None or partition.processed is None or partition.denied:
                continue
            if partition.committed is None or partition.processed.offset > partition.committed:
                offsets[name] = (partition.topic_id, as_commit(partition.processed))
        if not offsets:
            return None
        ticket = self._commits.commit(offsets, as_member, now_ms, now_ms + self._timeout_ms)
        ticket.listeners.append(warn_of_failures)
        return ticket


def warn_of_failures(ticket: CommitTicket) -> None:
    """Log the offsets that failed in a commit for which no caller waits."""
    for name, error in ticket.errors.items():
        _log.warning("commit of %s-%d failed: %s", name.topic, name.partition, error)


def as_commit(position: OffsetAndEpoch) -> OffsetAndMetadata:
    """Convert a position to an offset to commit."""
    return OffsetAndMetadata(position.offset, "", position.epoch)
