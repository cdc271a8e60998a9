"""The groups of one scan as columns, in portions that each take one step to merge."""

from collections.abc import Iterator, Sequence
from itertools import compress
from operator import attrgetter, itemgetter
from typing import NamedTuple

from millstream_protocol.v1.partition_search_service_pb2 import ScannedCounts
from millstream_server.search.scan.counting.bulk import digests_of, series_names

_GROUPS_PER_STEP = 500
_ALL = itemgetter(slice(None))


class ScannedGroups(NamedTuple):
    """Each list has an element for each group."""

    #: The start of each group's bucket, which is 0 in a count without an interval.
    starts_ms: list[int]
    counts: list[int]
    #: The result of ``series_of``.
    series: list[str]
    #: A list for each field.
    spellings: list[Sequence[str]]
    digests: list[Sequence[str]]
    #: Empty in a count without statistics.
    partials: list[bytes]

    def only(self, is_kept: Sequence[bool]) -> "ScannedGroups":
        """Return some of the groups."""
        return ScannedGroups(
            list(compress(self.starts_ms, is_kept)),
            list(compress(self.counts, is_kept)),
            list(compress(self.series, is_kept)),
            [list(compress(column, is_kept)) for column in self.spellings],
            [list(compress(column, is_kept)) for column in self.digests],
            list(compress(self.partials, is_kept)),
        )


def portions_of(result: ScannedCounts) -> Iterator[ScannedGroups]:
    """Yield the groups of a scan."""
    for start in range(0, len(result.groups), _GROUPS_PER_STEP):
        portion = slice(start, start + _GROUPS_PER_STEP)
        groups = result.groups[portion]
        values = map(_ALL, map(attrgetter("values"), groups))
        spellings: list[Sequence[str]] = list(zip(*values, strict=True))
        digests: list[Sequence[str]] = list(map(digests_of, spellings))
        yield ScannedGroups(
            list(map(attrgetter("bucket_start_ms"), groups)),
            list(map(attrgetter("count"), groups)),
            series_names(digests, len(groups)),
            spellings,
            digests,
            result.partials[portion],
        )
