"""Writes the groups of one scan, and reads them as columns in portions that each take one step.

A count by client address has a group for nearly every line. Building or reading one Protobuf
message takes longer than counting its lines, so both directions work on the encoded groups.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain, compress, repeat
from operator import itemgetter
from typing import NamedTuple

from millstream.shared.varints import encode_varint
from millstream.v1.search_service_pb2 import SearchCount
from millstream_protocol.v1.partition_search_service_pb2 import ScannedCountColumns, ScannedCounts
from millstream_server.search.scan.counting.bulk import digests_of, series_names
from millstream_server.search.scan.counting.counter import Group

_GROUPS_PER_STEP = 1000
_CACHED_NUMBERS = 4096
# Protobuf's wire types.
_VARINT = 0
_WITH_LENGTH = 2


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
    if not result.groups:
        return
    columns = ScannedCountColumns.FromString(result.SerializeToString()).groups
    width = len(result.groups[0].values)
    for start in range(0, len(result.groups), _GROUPS_PER_STEP):
        end = start + _GROUPS_PER_STEP
        counts = columns.counts[start:end]
        values = columns.values[start * width : end * width]
        spellings: list[Sequence[str]] = [values[index::width] for index in range(width)]
        digests: list[Sequence[str]] = list(map(_digests, spellings))
        yield ScannedGroups(
            columns.bucket_starts_ms[start:end] or [0] * len(counts),
            counts,
            series_names(digests, len(counts)),
            spellings,
            digests,
            result.partials[start:end],
        )


def _digests(spellings: Sequence[str]) -> list[str]:
    """Like ``digests_of``, for values that may recur in every time bucket."""
    distinct = list(dict.fromkeys(spellings))
    digests = digests_of(distinct)
    if len(distinct) == len(spellings):
        return digests
    by_spelling = dict(zip(distinct, digests, strict=True))
    return [by_spelling[spelling] for spelling in spellings]


def write_groups(counts: Mapping[Group, int], result: ScannedCounts) -> None:
    """Add some groups to the result of a scan."""
    # Each character of these texts stands for a byte, because Python joins texts much faster.
    members: list[Iterable[str]] = []
    labels = list(map(itemgetter(1), counts))
    for index in range(len(labels[0]) if labels else 0):
        values = list(map(itemgetter(index), labels))
        if not all(map(str.isascii, values)):
            values = list(map(bytes.decode, map(str.encode, values), repeat("latin-1")))
        members += _with_lengths(SearchCount.VALUES_FIELD_NUMBER, values)
    members.append(map(_BUCKET_STARTS.__getitem__, map(itemgetter(0), counts)))
    members.append(map(_COUNTS.__getitem__, counts.values()))
    groups = list(map("".join, zip(*members, strict=True)))
    framed = zip(*_with_lengths(ScannedCounts.GROUPS_FIELD_NUMBER, groups), strict=True)
    result.MergeFromString("".join(chain.from_iterable(framed)).encode("latin-1"))


def _with_lengths(field_number: int, items: Sequence[str]) -> list[Iterable[str]]:
    """Return the tag and the length for each item, and the items."""
    lengths = _EncodedNumbers(field_number, _WITH_LENGTH)
    return [map(lengths.__getitem__, map(len, items)), items]


class _EncodedNumbers(dict[int | None, str]):
    """Encodes each distinct number once, with the tag of a field. None is an unset field."""

    def __init__(self, field_number: int, wire_type: int) -> None:
        super().__init__()
        self._tag = encode_varint(field_number << 3 | wire_type)

    def __missing__(self, number: int | None) -> str:
        if len(self) >= _CACHED_NUMBERS:
            self.clear()
        data = b"" if number is None else self._tag + encode_varint(number % (1 << 64))
        text = self[number] = data.decode("latin-1")
        return text


# All scans of a search have the same buckets.
_BUCKET_STARTS = _EncodedNumbers(SearchCount.BUCKET_START_MS_FIELD_NUMBER, _VARINT)
_COUNTS = _EncodedNumbers(SearchCount.COUNT_FIELD_NUMBER, _VARINT)
