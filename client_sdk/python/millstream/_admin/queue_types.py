"""The immutable results of the admin methods for queues."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from millstream.record import queue_headers

if TYPE_CHECKING:
    from millstream._fetch.records import ConsumerRecord, Headers


@dataclass(frozen=True, slots=True)
class QueuePartitionInfo:
    """The state of a queue in one partition.

    All records below ``start_offset`` are finished. ``depth`` counts the unfinished records,
    including those ``in_progress`` and the ``delayed`` ones. ``accepted``, ``dead_letters``,
    ``discarded`` and ``expired`` are totals since the queue was created or reset: a failed record
    is discarded if there is no dead-letter topic, and an unfinished one expires if retention
    deletes it. If the leader did not respond, ``end_offset`` and ``oldest_age_ms`` are None, and
    ``depth`` may be too low. ``problem`` describes a lasting failure, or is empty.
    """

    topic: str
    partition: int
    start_offset: int
    end_offset: int | None
    depth: int
    in_progress: int
    delayed: int
    oldest_age_ms: int | None
    accepted: int
    dead_letters: int
    discarded: int
    expired: int
    problem: str


@dataclass(frozen=True, slots=True)
class QueueMemberInfo:
    """A worker of a queue, with the number of records that are locked for it."""

    member_id: str
    client_id: str
    client_host: str
    topics: tuple[str, ...]
    in_progress: int


@dataclass(frozen=True, slots=True)
class QueueSetting:
    """The value in effect for a setting of a queue."""

    name: str
    value: str
    is_default: bool


@dataclass(frozen=True, slots=True)
class DeadLetter:
    """A job that has failed. ``record`` is its record in the dead-letter topic.

    A text is empty and a number is None if the record lacks the header for it.
    """

    record: "ConsumerRecord"

    @property
    def group_id(self) -> str:
        """The queue in which the job failed."""
        return self._text(queue_headers.GROUP)

    @property
    def source_topic(self) -> str:
        """The topic of the original record."""
        return self._text(queue_headers.TOPIC)

    @property
    def source_partition(self) -> int | None:
        """The partition of the original record."""
        return self._number(queue_headers.PARTITION)

    @property
    def source_offset(self) -> int | None:
        """The offset of the original record."""
        return self._number(queue_headers.OFFSET)

    @property
    def attempts(self) -> int | None:
        """The number of attempts that were made."""
        return self._number(queue_headers.ATTEMPTS)

    @property
    def error(self) -> str:
        """The error of the last attempt."""
        return self._text(queue_headers.ERROR)

    @property
    def is_withheld(self) -> bool:
        """True if the record lacks the job's binary parts, because a mask has rejected them. A
        retry then sends the original record."""
        return self.original_timestamp_ms is not None

    @property
    def original_timestamp_ms(self) -> int | None:
        """The timestamp of the original record, if the letter is withheld."""
        return self._number(queue_headers.WITHHELD)

    @property
    def headers(self) -> "Headers":
        """The job's own headers, without those of the queue."""
        headers = self.record.headers
        return tuple(pair for pair in headers if pair[0] not in queue_headers.QUEUE_HEADERS)

    def _text(self, name: str) -> str:
        return (dict(self.record.headers).get(name) or b"").decode(errors="replace")

    def _number(self, name: str) -> int | None:
        text = self._text(name)
        return int(text) if text.isdecimal() else None


@dataclass(frozen=True, slots=True)
class DeadLetterBacklog:
    """The dead letters of a queue in one topic that were neither sent again nor deleted.

    ``next_offsets`` has, for each partition, the offset below which they were sent again.
    ``source_offsets`` has the same for each source topic whose dead letters were sent again beyond
    that offset. ``list_queues`` leaves it empty.
    """

    topic: str
    waiting: int
    next_offsets: tuple[int, ...]
    source_offsets: Mapping[str, tuple[int, ...]] = field(default_factory=dict, hash=False)


@dataclass(frozen=True, slots=True)
class QueueInfo:
    """A queue, with the totals of its partitions.

    ``oldest_age_ms`` is None if no record is unfinished. ``dead_letter_topics`` has the dead-letter
    topic of each topic that has one. ``list_queues`` leaves ``members`` and ``settings`` empty.
    """

    group_id: str
    coordinator_id: int
    topics: tuple[str, ...]
    depth: int
    oldest_age_ms: int | None
    in_progress: int
    delayed: int
    dead_letters_waiting: int
    member_count: int
    partitions: tuple[QueuePartitionInfo, ...]
    members: tuple[QueueMemberInfo, ...]
    settings: tuple[QueueSetting, ...]
    dead_letter_topics: Mapping[str, str]
    dead_letter_backlogs: tuple[DeadLetterBacklog, ...]


@dataclass(frozen=True, slots=True)
class QueueReport:
    """The queues, sorted by group id. ``problems`` has the reasons why some may be missing."""

    queues: tuple[QueueInfo, ...]
    problems: tuple[str, ...]
