"""Counts the records that match in one scan. No I/O."""

from collections import Counter
from itertools import product
from math import prod

from millstream.v1 import errors_pb2
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.line.fields import Field, Line
from millstream_server.logs.queries.language.groups import labels_of
from millstream_server.storage.batches.kafka_records import Fields

# The groups of one line must fit into a response, however long their values are.
_VALUES_PER_LINE_MAX = 10_000


#: The number of lines for each start of a bucket and combination of labels.
Groups = Counter[tuple[int | None, tuple[str, ...]]]


def bucket_start_ms(time_ms: int, interval_ms: int, origin_ms: int) -> int | None:
    """Return the start of the bucket for a time, or None in a count without an interval."""
    return max(-(1 << 63), time_ms - (time_ms - origin_ms) % interval_ms) if interval_ms else None


class Counts:
    """The number of hits in each group. The spellings of a value are still separate groups."""

    def __init__(self, request: pb.SearchSpanRequest) -> None:
        self._fields = [Field(name) for name in request.count.fields]
        self._interval_ms = request.count.interval_ms
        self._origin_ms = request.count.origin_ms
        self._groups_max = request.hits_max
        self._groups_per_line_max = _VALUES_PER_LINE_MAX // max(1, len(self._fields))
        self._counts: Groups = Counter()
        self._overlaps: Counter[int] = Counter()
        self._too_large_offset: int | None = None
        self.needs_lines = bool(self._fields)
        self.is_full = False

    def add(
        self, sort_ms: int, time_ms: int, offset: int, epoch: int, fields: Fields, line: Line | None
    ) -> None:
        """Count a record that matches, under the timestamp to which a time range applies."""
        bucket_ms = bucket_start_ms(sort_ms, self._interval_ms, self._origin_ms)
        if line is None or not self._fields:
            self._counts[bucket_ms, ()] += 1
        else:
            labels = [labels_of(field, line) for field in self._fields]
            if (groups := prod(map(len, labels))) > self._groups_per_line_max:
                self._too_large_offset = offset
                return
            if groups > 1:
                self._overlaps[bucket_ms or 0] += groups - 1
            for values in product(*labels):
                self._counts[bucket_ms, values] += 1
        self.is_full = len(self._counts) >= self._groups_max

    def add_groups(self, groups: Groups) -> None:
        """Add lines that were counted by their columns."""
        self._counts.update(groups)
        self.is_full = len(self._counts) >= self._groups_max

    def write(self, response: pb.SearchSpanResponse) -> None:
        """Put the counts into a response."""
        for (bucket_ms, values), count in self._counts.items():
            response.counts.add(values=values, bucket_start_ms=bucket_ms, count=count)
        response.overlaps.update(self._overlaps)
        if self._too_large_offset is not None:
            response.error = errors_pb2.ERROR_REASON_REQUEST_TOO_LARGE
            response.message = (
                f"the line at offset {self._too_large_offset} was not counted, because its arrays "
                f"put it into more than {self._groups_per_line_max:,} groups"
            )
