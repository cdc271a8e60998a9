"""How far a search has come in each partition, and the cursor that stores this. No I/O.

Hits are returned by time and not by offset, so an offset cannot describe the progress. A position
such as "offsets 0 to 5000, after the hit at 12:03:07 with offset 4711" can: a search that continues
scans these offsets again, and skips the hits that sort before that one.
"""

import zlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import groupby, pairwise
from typing import NamedTuple

from google.protobuf.message import DecodeError

from millstream.v1 import search_service_pb2 as search_pb
from millstream_metadata.image import TopicState
from millstream_metadata.topics.topic_name import NAME_CHARACTERS_MAX
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.fields.times.fine_time import NANOS_PER_MS

_PARTITIONS_MAX = 100_000
_TOPIC_ID_BYTES = 16
_AFTER_ALL_OFFSETS = (1 << 63) - 1
# While following, a shorter failure is not reported.
_SHORT_FAILURE_MS = 2000


class HitPosition(NamedTuple):
    """The sort key of a hit within its partition. The defaults precede all hits of a timestamp."""

    timestamp_ms: int
    nanos: int = 0
    offset: int = -1


class PartitionRange:
    """The offsets of one partition that are being searched."""

    def __init__(self, topic: str, topic_id: bytes, number: int) -> None:
        self.topic = topic
        self.topic_id = topic_id
        self.number = number
        self.start_offset = 0
        #: None until the leader has been reached.
        self.end_offset: int | None = None
        self.size_bytes = 0
        #: No record of the range has a later timestamp. None if the leader did not report one.
        self.newest_ms: int | None = None
        #: The position of the last hit that was returned from this range.
        self.after: HitPosition | None = None
        #: The search follows new records, but this range is the rest of its stored records.
        self.is_stored = False
        #: Why the range cannot be searched at present.
        self.failure: ServiceError | None = None
        #: The failure is reported until the range can be searched again.
        self.is_unavailable = False
        self._failing_since_ms = 0
        #: Why some of its records will never be searched.
        self.loss: ServiceError | None = None

    @property
    def is_done(self) -> bool:
        """True if all hits of the range have been returned."""
        return self.end_offset is not None and self.start_offset >= self.end_offset

    def extend(self, found: pb.LogRange) -> None:
        """Take the offsets that the leader reported. A range with hits left keeps its end."""
        if self.end_offset is None:
            self.start_offset = found.start_offset
        elif found.end_offset < self.end_offset:
            self.loss = ServiceError(
                Reason.LOG_TRUNCATED,
                f"the log was truncated from offset {self.end_offset} to {found.end_offset}",
            )
            self.start_offset = min(self.start_offset, found.end_offset)
            self.end_offset = found.end_offset
        if self.end_offset is None or self.is_done:
            self.end_offset = found.end_offset
        if self.is_done:
            self.finish()
        # If records were deleted before they were searched, a scan must run to report that.
        is_bounded = found.HasField("newest_ms") and found.start_offset <= self.start_offset
        self.newest_ms = found.newest_ms if is_bounded else None
        records = max(0, self.end_offset - max(self.start_offset, found.start_offset))
        self.size_bytes = (
            found.size_bytes * records // max(1, found.end_offset - found.start_offset)
        )

    def narrow(self, start_offset: int, end_offset: int) -> None:
        """Keep only these offsets of a range whose end is known."""
        assert self.end_offset is not None
        records = max(1, self.end_offset - self.start_offset)
        self.end_offset = min(self.end_offset, end_offset)
        self.start_offset = min(max(self.start_offset, start_offset), self.end_offset)
        self.size_bytes = self.size_bytes * (self.end_offset - self.start_offset) // records

    def parts_in(self, wanted: Sequence[range]) -> list[range]:
        """Return the wanted offsets of a range whose end is known."""
        assert self.end_offset is not None
        start, end = self.start_offset, self.end_offset
        parts = (range(max(each.start, start), min(each.stop, end)) for each in wanted)
        return [part for part in parts if part]

    def finish(self) -> None:
        """Move to the end of the range, if that is known."""
        if self.end_offset is not None:
            self.start_offset = self.end_offset
            self.after = None
            self.is_stored = False

    def finish_if_before(self, since_ms: int | None) -> None:
        """Finish the range if all of its records are known to be older than the search's start."""
        if since_ms is not None and self.newest_ms is not None and self.newest_ms < since_ms:
            self.finish()

    def skip_to(self, time_ms: int, *, newest_first: bool) -> None:
        """Note that all hits that sort before this timestamp have been returned."""
        if self.after is None or self.after.timestamp_ms != time_ms:
            mark = HitPosition(time_ms)
            if newest_first:
                mark = HitPosition(time_ms, NANOS_PER_MS - 1, _AFTER_ALL_OFFSETS)
            self.after = (min if newest_first else max)(self.after or mark, mark)

    def fail(self, error: ServiceError) -> None:
        """Note that the range cannot be searched at present, although the search has waited."""
        self.failure = error
        self.is_unavailable = True

    def fail_for_now(self, error: ServiceError, now_ms: int) -> None:
        """Like ``fail``, but the range counts as unavailable only if the failure lasts."""
        if self.failure is None:
            self._failing_since_ms = now_ms
        self.failure = error
        self.is_unavailable |= now_ms - self._failing_since_ms >= _SHORT_FAILURE_MS

    def recover(self) -> None:
        """Note that the range can be searched."""
        self.failure = None
        self.is_unavailable = False


class SearchPosition:
    """The state of a search that its cursor preserves."""

    def __init__(self, since_ms: int | None, until_ms: int | None, began_ms: int) -> None:
        self.since_ms = since_ms
        self.until_ms = until_ms
        self.began_ms = began_ms
        self.following = False
        #: Hits of one millisecond are sorted by their own times. False only for a cursor that a
        #: client has kept from version 0.3.0, whose search must continue in the same order.
        self.sort_by_nanos = True
        #: Sorted by topic and partition.
        self.ranges: list[PartitionRange] = []
        #: The ranges that the caller may no longer read, with the denials. They are not searched,
        #: but stay in the cursor, so that a later call can continue them.
        self.withheld: dict[PartitionRange, ServiceError] = {}

    def add(self, topics: Iterable[TopicState]) -> None:
        """Add a range for each partition that has none yet."""
        known = {
            (partition.topic_id, partition.number) for partition in (*self.ranges, *self.withheld)
        }
        self.ranges += [
            PartitionRange(topic.name, topic.topic_id, number)
            for topic in topics
            for number in range(len(topic.partitions))
            if (topic.topic_id, number) not in known
        ]
        self.ranges.sort(key=_order)

    def skip_partitions(self, is_skipped: Callable[[PartitionRange], bool]) -> None:
        """Empty the ranges of some partitions. They remain, because a cursor lists all."""
        for partition in self.ranges:
            if is_skipped(partition):
                partition.start_offset = partition.end_offset = 0

    def withhold(self, denials: Mapping[str, ServiceError]) -> None:
        """Stop searching the topics with these names."""
        self.withheld |= {
            partition: denials[partition.topic]
            for partition in self.ranges
            if partition.topic in denials
        }
        self.ranges = [partition for partition in self.ranges if partition.topic not in denials]

    def begin_following(self, request: search_pb.SearchRequest) -> None:
        """Finish the search of the stored records.

        Without a limit, a partition that failed keeps its stored records for later. With a limit,
        they are skipped, because the hits within the limit have already been chosen. If the end of
        a partition is not known, only timestamps can separate its stored records from new ones.
        """
        self.following = True
        has_limit = request.HasField("limit")
        for partition in (*self.ranges, *self.withheld):
            if has_limit:
                # With a cursor, a limit of zero may be the remainder of a larger limit.
                if partition.failure is not None and (request.limit or request.cursor):
                    partition.loss = ServiceError(
                        partition.failure.reason,
                        "its earlier lines are left out, because it was unavailable when the "
                        "search began",
                    )
                partition.finish()
                if partition.end_offset is None:
                    partition.after = HitPosition(self.began_ms)
            elif partition.end_offset is not None:
                partition.is_stored = not partition.is_done
            elif self.since_ms is not None:
                partition.after = HitPosition(min(self.since_ms, self.began_ms))

    def to_cursor(self, request: search_pb.SearchRequest) -> bytes:
        """Encode the position."""
        cursor = pb.SearchCursor(
            request_checksum=_checksum(request),
            since_ms=self.since_ms,
            until_ms=self.until_ms,
            following=self.following,
            began_ms=self.began_ms,
            sort_by_nanos=self.sort_by_nanos,
        )
        kept = sorted((*self.ranges, *self.withheld), key=_order) if self.withheld else self.ranges
        for (name, topic_id), ranges in groupby(
            kept, lambda partition: (partition.topic, partition.topic_id)
        ):
            partitions = cursor.topics.add(name=name, topic_id=topic_id).partitions
            for partition in ranges:
                entry = partitions.add(
                    start_offset=partition.start_offset, end_offset=partition.end_offset
                )
                entry.stored = partition.is_stored
                entry.unavailable = self.following and partition.is_unavailable
                if partition.after is not None:
                    after = entry.after
                    after.timestamp_ms, after.nanos, after.offset = partition.after
        return cursor.SerializeToString()

    @staticmethod
    def from_cursor(request: search_pb.SearchRequest) -> "SearchPosition":
        """Decode the request's cursor. Raises ServiceError INVALID_REQUEST."""
        try:
            cursor = pb.SearchCursor.FromString(request.cursor)
        except DecodeError:
            raise _invalid("this is not the cursor of a search") from None
        if sum(len(topic.partitions) + 1 for topic in cursor.topics) > _PARTITIONS_MAX:
            raise _invalid(f"it has more than {_PARTITIONS_MAX} partitions")
        topics = [(topic.name, topic.topic_id) for topic in cursor.topics]
        if any(previous >= following for previous, following in pairwise(topics)) or any(
            len(name) > NAME_CHARACTERS_MAX or len(topic_id) > _TOPIC_ID_BYTES
            for name, topic_id in topics
        ):
            raise _invalid("this is not the cursor of a search")
        if cursor.request_checksum != _checksum(request):
            raise _invalid("it belongs to a search with other topics, another query or order")
        if cursor.following and not request.follow:
            raise _invalid("it belongs to a search that follows new records, so set follow")
        position = SearchPosition(
            cursor.since_ms if cursor.HasField("since_ms") else None,
            cursor.until_ms if cursor.HasField("until_ms") else None,
            cursor.began_ms,
        )
        position.following = cursor.following
        position.sort_by_nanos = cursor.sort_by_nanos
        for topic in cursor.topics:
            for number, entry in enumerate(topic.partitions):
                partition = PartitionRange(topic.name, topic.topic_id, number)
                partition.start_offset = entry.start_offset
                partition.end_offset = entry.end_offset if entry.HasField("end_offset") else None
                partition.is_stored = entry.stored
                partition.is_unavailable = entry.unavailable
                if entry.HasField("after"):
                    after = entry.after
                    partition.after = HitPosition(after.timestamp_ms, after.nanos, after.offset)
                position.ranges.append(partition)
        return position


def _order(partition: PartitionRange) -> tuple[str, bytes, int]:
    return partition.topic, partition.topic_id, partition.number


def _checksum(request: search_pb.SearchRequest) -> int:
    parts = [*sorted(set(request.topics)), request.query, str(int(request.newest_first))]
    return zlib.crc32("\n".join(parts).encode())


def _invalid(problem: str) -> ServiceError:
    return ServiceError(Reason.INVALID_REQUEST, f"cursor: {problem}")
