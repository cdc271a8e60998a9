"""Reads the trace IDs, versions and services of a scan's errors, for a listing of problems. No I/O.

An incident can have hundreds of thousands of errors, so they stay in columns, and each distinct
value of a field is converted only once.
"""

from collections import defaultdict
from collections.abc import Callable, Mapping
from functools import partial
from itertools import count
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import DTypeLike, NDArray

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.columns.cells import IRREGULAR, Cell, Irregular, as_readings
from millstream_server.logs.columns.lists import Objects, booleans_of
from millstream_server.logs.columns.table import FieldTable, Integers, group_rows
from millstream_server.logs.derived_fields.fields import ANY_TRACE_ID
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.parsing.numbers import number_in
from millstream_server.logs.patterns.causes import SPAN_KINDS, kind_of
from millstream_server.logs.patterns.generalizing import one_line
from millstream_server.logs.patterns.signatures import STATUS
from millstream_server.search.results.patterns.tally import SERVICES_MAX, VERSIONS_MAX, latest_names
from millstream_server.search.statistics.field_values import id_hash

SERVICE = LineField("service")
SERVICE_LENGTH_MAX = 100
_SPAN_KIND = LineField("span_kind")
_DURATION = LineField("duration_ms")
# The most reliable name comes first.
_VERSIONS = tuple(
    map(
        LineField,
        ("service.version", "service_version", "dd.version", "app_version", "release", "version"),
    )
)
#: The fields that ``ErrorLines.add`` reads.
ERROR_FIELDS = [
    field.name for field in (ANY_TRACE_ID, _SPAN_KIND, _DURATION, STATUS, SERVICE, *_VERSIONS)
]
_VERSION_LENGTH_MAX = 64
_TRACE_ID_LENGTH_MAX = 128
_DURATION_MS_MAX = 1 << 31
_MISSING = -1


class ErrorPlaces(NamedTuple):
    """For some errors, the numbers of their signatures, their times and their offsets."""

    numbers: Integers
    times_ms: Integers
    offsets: Integers


class _Errors(NamedTuple):
    """A column for each property of some errors. ``_MISSING`` stands for an unknown number."""

    numbers: Integers
    times_ms: Integers
    offsets: Integers
    #: The positions in ``ErrorLines._names``.
    versions: Integers
    services: Integers
    kinds: Integers
    durations_ms: Integers
    trace_hashes: Integers
    #: As they are written, or None.
    trace_ids: Objects

    def take(self, rows: Integers | slice) -> "_Errors":
        return _Errors._make(column[rows] for column in self)


class ErrorLines:
    """The errors of one scan."""

    def __init__(self) -> None:
        self._parts: list[_Errors] = []
        self._names: dict[str, int] = defaultdict(count().__next__)
        self.line_count = 0

    def add(
        self, places: ErrorPlaces, table: FieldTable, line_at: Callable[[int], ParsedLine]
    ) -> None:
        """Add the rows of a table."""

        def texts(field: LineField) -> _Texts:
            return _Texts(field, table, line_at)

        versions = np.full(table.row_count, _MISSING)
        for field in _VERSIONS:
            found = texts(field).converted(self._version_number, _MISSING)
            versions = np.where(versions == _MISSING, found, versions)
        services = texts(SERVICE).converted(self._service_number, _MISSING)
        durations_ms = texts(_DURATION).converted(_duration_ms, _MISSING)
        span_kinds = texts(_SPAN_KIND).converted(partial(kind_of, None), _MISSING)
        is_span = (span_kinds != _MISSING) & (durations_ms != _MISSING)
        kinds = texts(STATUS).converted(kind_of, pb.ERROR_KIND_UNSPECIFIED)
        kinds[is_span] = span_kinds[is_span]
        ids = texts(ANY_TRACE_ID)
        traces = ids.converted(_trace_hash, _MISSING), ids.converted(str, None, object)
        self._parts.append(_Errors(*places, versions, services, kinds, durations_ms, *traces))
        self.line_count += table.row_count

    def write(self, counts: Mapping[int, pb.SignatureCount]) -> None:
        """Add the errors to the counts of their signatures, given by the signatures' numbers. Each
        count must have its example."""
        if not self._parts:
            return
        errors = _Errors._make(map(np.concatenate, zip(*self._parts, strict=True)))
        errors = errors.take(np.lexsort([errors.offsets, errors.times_ms, errors.numbers]))
        names = [*self._names, ""]  # The last one is at the index ``_MISSING``.
        for number, counted in counts.items():
            start, end = errors.numbers.searchsorted([number, number + 1]).tolist()
            _write_runs(errors.take(slice(start, end)), names, counted)

    def _version_number(self, text: str) -> int:
        if text.startswith("HTTP/"):  # Access logs call their protocol a version.
            return _MISSING
        return self._names[one_line(text[:_VERSION_LENGTH_MAX])]

    def _service_number(self, text: str) -> int:
        return self._names[one_line(text[:SERVICE_LENGTH_MAX])]


class _Texts:
    """``LineValues.main_text`` of a field in each row of a table."""

    def __init__(
        self, field: LineField, table: FieldTable, line_at: Callable[[int], ParsedLine]
    ) -> None:
        cells = table.cells(field.name)
        self._codes, examples = group_rows(table.row_count, [cells.codes])
        texts = list(map(_text_in, cells.at(examples)))
        unread = np.flatnonzero(booleans_of(text is IRREGULAR for text in texts)[self._codes])
        self._codes[unread] = len(texts) + np.arange(len(unread))
        self._texts = [text if isinstance(text, str) else None for text in texts]
        self._texts += [field.read(line_at(row)).main_text for row in unread.tolist()]

    def converted(
        self, convert: Callable[[str], object], default: object, dtype: DTypeLike = np.int64
    ) -> NDArray[Any]:
        """Return the converted text of each row, or the default for a missing or empty one."""
        values = [convert(text) if text else default for text in self._texts]
        by_row: NDArray[Any] = np.array(values, dtype).take(self._codes)
        return by_row


def main_text(
    field: LineField, cell: Cell, line_at: Callable[[int], ParsedLine], row: int
) -> str | None:
    """Return ``LineValues.main_text`` for a row with this cell."""
    text = _text_in(cell)
    return field.read(line_at(row)).main_text if text is IRREGULAR else text


def _text_in(cell: Cell) -> str | Irregular | None:
    if cell is IRREGULAR:
        return cell
    text = cell if isinstance(cell, str) else as_readings(cell).value
    return IRREGULAR if text == "null" else text  # A cell does not show whether this is a text.


def _trace_hash(text: str) -> int:
    found = id_hash(text)
    return _MISSING if found is None else found >> 1


def _duration_ms(text: str) -> int:
    return int(max(0, min(number_in(text) or 0, _DURATION_MS_MAX)))


def _only_latest(numbers: Integers, times_ms: Integers, names: list[str], shown: int) -> Integers:
    """Replace the numbers of all but the ``latest_names`` with ``_MISSING``."""
    last_ms = dict(zip(numbers.tolist(), times_ms.tolist(), strict=True))
    latest = latest_names(((names[number], time_ms) for number, time_ms in last_ms.items()), shown)
    kept = [number for number in last_ms if names[number] in latest]
    if len(kept) == len(last_ms):
        return numbers
    return np.where(np.isin(numbers, kept), numbers, _MISSING)


def _write_runs(errors: _Errors, names: list[str], counted: pb.SignatureCount) -> None:
    """Write the errors of one signature, which are sorted by time."""
    [trace_id] = errors.trace_ids[errors.offsets == counted.example.offset]
    counted.example.trace_id = one_line((trace_id or "")[:_TRACE_ID_LENGTH_MAX])
    versions = _only_latest(errors.versions, errors.times_ms, names, VERSIONS_MAX)
    services = _only_latest(errors.services, errors.times_ms, names, SERVICES_MAX)
    has_trace = errors.trace_hashes != _MISSING
    columns = [versions, services, errors.kinds, has_trace.view(np.int8)]
    runs, examples = group_rows(len(versions), columns)
    for index, row in enumerate(examples.tolist()):
        run = errors.take(np.flatnonzero(runs == index))
        kind = errors.kinds.item(row)
        counted.errors.add(
            version=names[versions[row]],
            service=names[services[row]],
            kind=kind,
            times_ms=run.times_ms.tolist(),
            offsets=run.offsets.tolist(),
            traces=run.trace_hashes.tolist() if has_trace[row] else (),
            durations_ms=run.durations_ms.tolist() if kind in SPAN_KINDS else (),
        )
