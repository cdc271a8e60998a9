"""Builds the headers of many pushed lines at once. This module does no I/O.

``PushedStream.headers`` defines the headers of one line: the labels, the metadata, and the reserved
header, whose value is called the *mark* here. The lines of a stream without metadata differ only
in the last digits of the mark, so their values come from one template::

    names   apppodservice__stream__
    values  shopashop2,1,%d
"""

from array import array
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain, compress, repeat
from operator import add, attrgetter, mod

from millstream.record.reserved_headers import STREAM_HEADER
from millstream_server.logs.fields.loki.streams import DETECTED_LEVEL, PushedStream
from millstream_server.logs.ingestion.encoded_headers import (
    EncodedHeaders,
    LineHeaders,
    sizes_column,
)

_NANOS_DIGITS_MAX = 6
# The labels are encoded once more for each level in the metadata.
_LEVELS_MAX = 8
_labels_of = attrgetter("_labels")
_mark_template_of = attrgetter("_mark_template")
_values_of = attrgetter("values")
_value_sizes_of = attrgetter("value_sizes")

Pairs = tuple[tuple[str, str], ...]


class StreamHeaders:
    """Encodes the labels of a stream once, for all its lines."""

    __slots__ = (
        "_labels",
        "_mark_template",
        "_pairs",
        "_plain",
        "_value_sizes",
        "_values_template",
        "size_bytes",
    )

    def __init__(self, labels: Mapping[str, str]) -> None:
        self._pairs = labels
        stream = PushedStream(labels)
        self._labels = EncodedHeaders.of(stream.shared_headers)
        self._mark_template = stream.mark_template
        # A line without metadata, whose nanoseconds have no digit yet.
        mark = stream.mark_template.removesuffix(b"%d")
        self._plain = EncodedHeaders.of([*stream.shared_headers, (STREAM_HEADER, mark)])
        #: The size of the headers of a line without metadata, at most.
        self.size_bytes = self._plain.size_bytes + _NANOS_DIGITS_MAX
        self._values_template = self._plain.values.replace(b"%", b"%%") + b"%d"
        # The sizes of such a line's values, by their sum.
        self._value_sizes = {
            len(self._plain.values) + digits: (
                self._labels.value_sizes + sizes_column([len(mark) + digits])
            )
            for digits in range(1, _NANOS_DIGITS_MAX + 1)
        }

    def of_lines(self, nanos: Iterable[int], metadata: Sequence[Pairs]) -> LineHeaders | None:
        """Return the headers of lines, given the arguments of ``PushedStream.headers`` for each.
        Returns None if their metadata has too many different levels."""
        if any(metadata):
            return self._with_metadata(nanos, metadata)
        headers = self._plain.repeated(len(metadata))
        headers.values = list(map(self._values_template.__mod__, nanos))
        headers.value_sizes = list(map(self._value_sizes.__getitem__, map(len, headers.values)))
        return headers

    def _with_metadata(self, nanos: Iterable[int], pairs: Sequence[Pairs]) -> LineHeaders | None:
        # A repeated name keeps its first position and its last value.
        metadata: list[dict[str, str]] = list(map(dict, pairs))
        streams = self._streams_by_level(metadata)
        if streams is None:
            return None
        # Each of the following has an item for each line. Pairs with an empty value are dropped.
        labels = list(map(_labels_of, streams))
        texts = list(map(dict.values, metadata))
        names = list(zip(streams, map(tuple, map(compress, metadata, texts)), strict=True))
        metadata_values = map(map, repeat(str.encode), map(compress, texts, texts))
        marks = map(mod, map(_mark_template_of, streams), nanos)
        own_values = list(map(tuple, map(chain, metadata_values, zip(marks))))
        own_sizes = map(bytes, map(array, repeat("I"), map(map, repeat(len), own_values)))
        # The lines of one sender have few different lists of names.
        by_names = {key: StreamHeaders._names_with(*key) for key in set(names)}
        headers = LineHeaders.of(list(map(by_names.__getitem__, names)))
        headers.values = list(map(add, map(_values_of, labels), map(b"".join, own_values)))
        headers.value_sizes = list(map(add, map(_value_sizes_of, labels), own_sizes))
        return headers

    def _streams_by_level(self, metadata: list[dict[str, str]]) -> list["StreamHeaders"] | None:
        """Move each line's ``detected_level`` from its metadata to its labels, and return the
        stream of each line. Returns None if there are too many levels."""
        if self._pairs.get(DETECTED_LEVEL):
            return [self] * len(metadata)
        levels = list(map(dict.pop, metadata, repeat(DETECTED_LEVEL), repeat("")))
        distinct = set(levels) - {""}
        if len(distinct) > _LEVELS_MAX:
            return None
        by_level = {one: StreamHeaders({**self._pairs, DETECTED_LEVEL: one}) for one in distinct}
        return list(map(by_level.get, levels, repeat(self)))

    def _names_with(self, metadata_names: Sequence[str]) -> EncodedHeaders:
        """Return the headers of a line with this metadata, without their values."""
        own = EncodedHeaders.of([(name, b"") for name in (*metadata_names, STREAM_HEADER)])
        return EncodedHeaders(
            names=self._labels.names + own.names,
            name_sizes=self._labels.name_sizes + own.name_sizes,
            null_flags=self._labels.null_flags + own.null_flags,
        )
