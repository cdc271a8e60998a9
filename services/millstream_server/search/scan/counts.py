"""Counts the records that match in one scan. No I/O."""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from itertools import product
from math import prod
from typing import NamedTuple

from millstream.v1 import errors_pb2
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.line.fields import Field, Line
from millstream_server.search.grouping.series import series_of
from millstream_server.search.language.groups import labels_of
from millstream_server.search.statistics.partial import Partial, plan_for
from millstream_server.search.statistics.usage import total_usage
from millstream_server.storage.batches.kafka_records import Fields

# The groups of one line must fit into a response, however long their values are.
_VALUES_PER_LINE_MAX = 10_000
# Each value of a line is added to the statistics of each of its groups.
_ADDITIONS_PER_LINE_MAX = 100_000
_ADDITION_BYTES = 70
_PARTIAL_BYTES_MAX = 8 << 20

#: The start of a bucket, and a combination of labels.
Group = tuple[int | None, tuple[str, ...]]


class Groups(Counter[Group]):
    """The number of lines in each group."""

    #: Computes the statistics of the groups that pass a test. A group may occur more than once.
    partials: Callable[[Callable[[Group], bool]], Iterable[tuple[Group, Partial]]] | None = None


class FineBorders(NamedTuple):
    """Moves the border between two buckets into the first millisecond of the later one. Lines of
    that millisecond count in the earlier bucket if their ``loki_nanos`` are at most ``nanos``."""

    topic: str
    partition: int
    nanos: int


def bucket_start_ms(time_ms: int, interval_ms: int, origin_ms: int) -> int | None:
    """Return the start of the bucket for a time, or None in a count without an interval."""
    return max(-(1 << 63), time_ms - (time_ms - origin_ms) % interval_ms) if interval_ms else None


class Counts:
    """The count and the statistics of each group. The spellings of a value are still separate."""

    borders = None

    def __init__(self, request: pb.SearchSpanRequest) -> None:
        self._fields = [Field(name) for name in request.count.fields]
        self._interval_ms = request.count.interval_ms
        self._origin_ms = request.count.origin_ms
        self._groups_max = request.hits_max
        self._plan = plan_for(*request.count.statistics)
        width = len(self._fields) + len(self._plan.inputs)
        self._groups_per_line_max = _VALUES_PER_LINE_MAX // max(1, width)
        self._series = frozenset(request.series)
        self._counts: Counter[Group] = Counter()
        self._partials: dict[Group, Partial] = {}
        self._partial_bytes = 0
        self._excluded: Counter[int] = Counter()
        self._overlaps: Counter[int] = Counter()
        self._too_large = ""
        self.needs_lines = width > 0
        self.is_full = False

    def add(
        self, sort_ms: int, time_ms: int, offset: int, epoch: int, fields: Fields, line: Line | None
    ) -> None:
        """Count a record that matches, under the timestamp to which a time range applies."""
        bucket_ms = bucket_start_ms(sort_ms, self._interval_ms, self._origin_ms)
        if line is None or not self.needs_lines:
            self._counts[bucket_ms, ()] += 1
            self.is_full = len(self._counts) >= self._groups_max
            return
        labels = [labels_of(field, line) for field in self._fields]
        if (groups := prod(map(len, labels))) > self._groups_per_line_max:
            self._reject(offset, f"put it into more than {self._groups_per_line_max:,} groups")
            return
        if texts := self._plan.texts(line) if self._plan.inputs else None:
            if (additions := groups * sum(map(len, texts))) > _ADDITIONS_PER_LINE_MAX:
                self._reject(offset, f"add more than {_ADDITIONS_PER_LINE_MAX:,} values to groups")
                return
            self._partial_bytes += additions * _ADDITION_BYTES
        if groups > 1:
            self._overlaps[bucket_ms or 0] += groups - 1
        for values in product(*labels):
            if self._series and series_of(values) not in self._series:
                self._excluded[bucket_ms or 0] += 1
                continue
            self._counts[bucket_ms, values] += 1
            if texts:
                self._add_texts((bucket_ms, values), texts)
        self._check_size()

    def add_groups(self, groups: Groups) -> None:
        """Add lines that were counted by their columns."""
        for group, count in groups.items():
            if self._series and series_of(group[1]) not in self._series:
                self._excluded[group[0] or 0] += count
            else:
                self._counts[group] = self._counts.get(group, 0) + count
        for group, partial in groups.partials(self._counts.__contains__) if groups.partials else ():
            if (merged := self._partials.setdefault(group, partial)) is not partial:
                self._partial_bytes -= merged.size_bytes
                merged.merge(partial)
            self._partial_bytes += merged.size_bytes
        self._check_size()

    def write(self, response: pb.SearchSpanResponse) -> None:
        """Put the counts into a response."""
        for (bucket_ms, values), count in self._counts.items():
            response.counts.add(values=values, bucket_start_ms=bucket_ms, count=count)
        if self._partials:
            response.partials.extend(self._partials[group].encode() for group in self._counts)
            inputs = zip(*(partial.inputs for partial in self._partials.values()), strict=True)
            response.usages.extend(map(total_usage, inputs))
        response.overlaps.update(self._overlaps)
        response.excluded_counts.update(self._excluded)
        if self._too_large:
            response.error = errors_pb2.ERROR_REASON_REQUEST_TOO_LARGE
            response.message = self._too_large

    def _add_texts(self, group: Group, texts: Sequence[Sequence[str]]) -> None:
        if (partial := self._partials.get(group)) is None:
            partial = self._partials[group] = self._plan.new()
            self._partial_bytes += partial.size_bytes
        partial.add(texts)

    def _check_size(self) -> None:
        groups = len(self._counts) + len(self._excluded)
        self.is_full = groups >= self._groups_max or self._partial_bytes >= _PARTIAL_BYTES_MAX

    def _reject(self, offset: int, effect: str) -> None:
        self._too_large = (
            f"the line at offset {offset} was not counted, because its arrays {effect}"
        )
