"""Counts the hits of one scan by their signature. No I/O.

If sealing has stored the patterns of some rows, their lines are needed only as examples. A
listing *defers* these, and finally asks for the few that it shows. For other callers, the rows
*wait* for a few more blocks, because a later line with the same signature makes them unnecessary.
"""

from collections.abc import Iterator
from itertools import count, repeat
from typing import NamedTuple

import numpy as np

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.columns.cells import IRREGULAR, as_readings
from millstream_server.logs.columns.lists import Objects, booleans_of, integers_of, numbered
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.derived_fields.fields import PATTERN, field_for
from millstream_server.logs.fields.loki.streams import DETECTED_LEVEL, SERVICE_NAME, stream_label
from millstream_server.logs.fields.own_values.levels import LEVEL
from millstream_server.logs.patterns.bulk.line_signatures import (
    LineSignatures,
    signatures_from_cells,
    signatures_of,
)
from millstream_server.logs.patterns.generalizing import one_line
from millstream_server.logs.patterns.signatures import (
    STATUS,
    Signature,
    example_of,
    is_request,
    short_example,
    signature_of,
)
from millstream_server.logs.patterns.trends import interval_for
from millstream_server.search.results.patterns.error_lines import (
    ERROR_FIELDS,
    SERVICE,
    SERVICE_LENGTH_MAX,
    ErrorLines,
    ErrorPlaces,
    main_text,
)
from millstream_server.search.results.patterns.line_patterns import line_pattern
from millstream_server.search.results.portions import (
    COPIED_LINES_MAX,
    BlockPortion,
    Portion,
    PortionCollector,
    stored_cells,
)
from millstream_server.search.scan.joined_block import JoinedBlock
from millstream_server.search.scan.selected_rows import SelectedRows
from millstream_server.search.terms.term import Term

_PORTION_LINES = 32_768
_PORTION_BYTES = 8 << 20
# Within both limits, the line parser takes less time than starting the bulk parser.
_FEW_LINES = 128
_FEW_BYTES = 64 << 10
# This many of the largest signatures and examples still fit into a response.
_SIGNATURES_MAX = 2500
# A scan for problems returns about 20 bytes for each error, and stops after this many.
_ERROR_LINES_MAX = 20_000
# The blocks of waiting rows stay in memory, with any lines that the filter has read.
_WAITING_BLOCKS_MAX = 6
_PATTERN = field_for(PATTERN, ())
_LEVEL_LENGTH_MAX = 100


class _Example(NamedTuple):
    """A line. Of two examples, the later one is greater."""

    sort_ms: int
    time_ms: int
    offset: int
    text: str
    service: str
    line_pattern: str = ""
    detected_level: str = ""
    is_deferred: bool = False


class _CountedRows(NamedTuple):
    row_count: int
    #: The index of the latest row with each signature, and the number of that signature.
    latest: Integers
    numbers: Integers


class SignatureCollector(PortionCollector):
    """The times and the latest line of each signature."""

    def __init__(self, request: pb.SearchSpanRequest, term: Term | None) -> None:
        super().__init__(term, lines_max=_PORTION_LINES, bytes_max=_PORTION_BYTES)
        self._request = request
        self._wanted_offsets = np.array(request.signatures.offsets, np.int64)
        self._numbers: dict[Signature, int] = {}
        self._examples: dict[int, _Example] = {}
        # For each portion, the number of each line's signature, and the time of the line.
        self._line_numbers: list[Integers] = []
        self._times_ms: list[Integers] = []
        # Rows that may become examples, and the numbers of their signatures.
        self._waiting: list[tuple[SelectedRows, Integers]] = []
        self._errors = ErrorLines() if request.signatures.for_problems else None

    def add_rows(self, rows: SelectedRows) -> int:
        """Take the nearest of the rows that match, and return their number."""
        if not len(self._wanted_offsets):
            return self._add_all(rows)
        indexes = np.flatnonzero(np.isin(rows.offsets, self._wanted_offsets))
        if not len(indexes):
            return len(rows)
        taken_count = super().add_rows(rows.take(indexes))
        last = indexes.item(-taken_count if rows.context.backwards else taken_count - 1)
        return len(rows) if taken_count == len(indexes) else rows.count_through(last)

    def _add_all(self, rows: SelectedRows) -> int:
        if self._errors is not None:
            rows = rows.nearest(_PORTION_LINES)
        found = None if self.has_copied_lines else _stored_signatures(rows)
        if found is None:
            return super().add_rows(rows)
        counted = self._count(self._as_asked(found), rows)
        if self._request.signatures.may_defer_examples:
            self._keep_latest(counted.numbers, _deferred_examples(rows.take(counted.latest)))
            return counted.row_count
        self._waiting.append((rows.take(counted.latest), counted.numbers))
        # A joined block holds the blocks of all its parts.
        if len(self._waiting) >= _WAITING_BLOCKS_MAX or isinstance(rows.block, JoinedBlock):
            self._read_waiting()
        return counted.row_count

    def add_portion(self, portion: Portion) -> int:
        """Take the nearest rows whose signatures fit into the response, and return their number."""
        found = self._as_asked(_signatures_in(portion))
        counted = self._count(found, portion)
        self._add_examples(portion, counted.latest, counted.numbers, found)
        return counted.row_count

    def write_result(self, response: pb.SearchSpanResponse) -> None:
        """Put the counts into a response."""
        if not self._numbers:
            return
        if self._waiting:
            self._read_waiting()
        request = self._request
        asked = request.signatures
        numbers = np.concatenate(self._line_numbers)
        times_ms = np.concatenate(self._times_ms).astype(np.int64)
        trends = _trends(numbers, times_ms, asked.interval_ms)
        is_recent = (times_ms >= asked.new_since_ms) & asked.HasField("new_since_ms")
        recent_counts = np.bincount(numbers[is_recent], minlength=len(self._numbers)).tolist()
        written = {}
        for (signature, number), trend in zip(self._numbers.items(), trends, strict=True):
            if self._errors is not None and not signature.is_error:
                continue
            latest = self._examples[number]
            counted = response.signatures.counts.add(
                level=signature.level,
                text=signature.text,
                first_ms=trend.first_ms,
                last_ms=trend.last_ms,
                interval_ms=trend.interval_ms,
                counts=trend.counts,
                recent_count=recent_counts[number],
                line_pattern=latest.line_pattern,
                detected_level=latest.detected_level,
                is_example_deferred=latest.is_deferred,
            )
            example = counted.example
            example.topic = request.topic
            example.partition = request.partition
            example.offset = latest.offset
            example.text = latest.text
            example.service = latest.service
            written[number] = counted
        if self._errors is not None:
            self._errors.write(written)

    def _as_asked(self, found: LineSignatures) -> LineSignatures:
        return found if self._request.signatures.accepts_folders else found.former()

    def _count(self, found: LineSignatures, rows: Portion | SelectedRows) -> _CountedRows:
        """Count the nearest rows whose signatures fit into the response."""
        indexes, numbers = self._numbered(found)
        self._line_numbers.append(numbers)
        self._times_ms.append(rows.sort_ms[indexes])
        # A portion of copied lines must always fit completely.
        self.is_full = len(self._numbers) + COPIED_LINES_MAX > _SIGNATURES_MAX
        if self._errors is not None:
            is_error = booleans_of(signature.is_error for signature in found.distinct)
            kept = is_error[found.codes[indexes]]
            if kept.any():
                _add_errors(self._errors, rows, indexes[kept], numbers[kept])
            self.is_full |= self._errors.line_count >= _ERROR_LINES_MAX
        latest = _latest(numbers, rows.sort_ms[indexes], rows.times_ms[indexes])
        return _CountedRows(len(indexes), indexes[latest], numbers[latest])

    def _add_examples(
        self, portion: Portion, indexes: Integers, numbers: Integers, found: LineSignatures
    ) -> None:
        if self._request.signatures.with_line_patterns:
            examples = _examples_for_loki(portion, indexes, found)
        else:
            examples = _examples(portion, indexes, found.messages)
        self._keep_latest(numbers, examples)

    def _keep_latest(self, numbers: Integers, examples: Iterator[_Example]) -> None:
        for number, example in zip(numbers.tolist(), examples, strict=True):
            self._examples[number] = max(example, self._examples.get(number, example))

    def _read_waiting(self) -> None:
        """Read the latest waiting line of each signature."""
        waiting = sorted(self._waiting, key=lambda each: each[0].offsets.item(0))
        self._waiting = []
        latest = _latest(
            np.concatenate([numbers for _, numbers in waiting]),
            np.concatenate([rows.sort_ms for rows, _ in waiting]),
            np.concatenate([rows.times_ms for rows, _ in waiting]),
        )
        signatures = list(self._numbers)
        start = 0
        for rows, numbers in waiting:
            own = latest[(start <= latest) & (latest < start + len(rows))] - start
            start += len(rows)
            if len(own):
                found = LineSignatures(numbers[own], signatures, np.full(len(own), None, object))
                portion = BlockPortion(rows.take(own))
                self._add_examples(portion, np.arange(len(own)), found.codes, found)

    def _numbered(self, found: LineSignatures) -> tuple[Integers, Integers]:
        """Number the new signatures. Returns the indexes of the nearest rows whose signatures fit
        into the response, and the numbers of their signatures."""
        backwards = self._request.newest_first
        codes = found.codes[::-1] if backwards else found.codes
        firsts = np.full(len(found.distinct), len(codes))
        np.minimum.at(firsts, codes, np.arange(len(codes)))
        is_new = ~booleans_of(map(self._numbers.__contains__, found.distinct))
        new_firsts = np.sort(firsts[is_new])
        free = _SIGNATURES_MAX - len(self._numbers)
        row_count = new_firsts.item(free) if len(new_firsts) > free else len(codes)
        added = map(found.distinct.__getitem__, codes[new_firsts[:free]].tolist())
        self._numbers.update(zip(added, count(len(self._numbers))))
        numbers = integers_of(map(self._numbers.get, found.distinct, repeat(-1)), len(firsts))
        indexes = np.arange(row_count) + (len(codes) - row_count if backwards else 0)
        return indexes, numbers[found.codes[indexes]]


def _add_errors(
    errors: ErrorLines, rows: Portion | SelectedRows, indexes: Integers, numbers: Integers
) -> None:
    """Add the rows at some indexes, given the numbers of their signatures."""
    places = ErrorPlaces(numbers, rows.sort_ms[indexes], rows.offsets[indexes])
    if isinstance(rows, SelectedRows):
        own = rows.take(indexes)
        errors.add(places, own.table(ERROR_FIELDS), own.line)
    else:
        table = rows.table(ERROR_FIELDS, indexes)
        errors.add(places, table, lambda row: rows.lines.line(indexes.item(row)))


def _stored_signatures(rows: SelectedRows) -> LineSignatures | None:
    patterns = stored_cells(rows, _PATTERN.name) if rows.block.is_sealed else None
    levels = stored_cells(rows, LEVEL.name) if patterns else None
    if patterns is None or levels is None:
        return None
    return signatures_from_cells(levels, patterns, lambda row: rows.lines.line(row))


def _signatures_in(portion: Portion) -> LineSignatures:
    lines = portion.lines
    if len(lines) > _FEW_LINES or lines.raw.sizes.sum() > _FEW_BYTES:
        return signatures_of(lines, portion.stored_cells(LEVEL.name))
    codes, distinct = numbered(map(signature_of, map(lines.line, range(len(lines)))), len(lines))
    return LineSignatures(codes, distinct, np.full(len(lines), None, object))


def _latest(numbers: Integers, sort_ms: Integers, times_ms: Integers) -> Integers:
    """Return the ascending indexes of the latest line with each number."""
    latest_ms = np.full(numbers.max() + 1, sort_ms.min())
    np.maximum.at(latest_ms, numbers, sort_ms)
    tied = np.flatnonzero(sort_ms == latest_ms[numbers])
    # The sort is stable, so the offsets break the remaining ties.
    order = tied[np.lexsort([times_ms[tied], numbers[tied]])]
    return np.sort(order[np.diff(numbers[order], append=-1) != 0])


def _examples(portion: Portion, indexes: Integers, messages: Objects) -> Iterator[_Example]:
    """Yield some rows as examples, given the ``LineSignatures.messages`` of the portion."""
    lines = portion.lines
    has_requests = any(map(is_request, filter(None, messages[indexes])))
    names = [SERVICE.name, STATUS.name] if has_requests else [SERVICE.name]
    table = portion.table(names, indexes)
    services = table.cells(SERVICE.name).at(np.arange(len(indexes)))
    statuses = table.cells(STATUS.name).at(np.arange(len(indexes)))
    for row, service_cell, status_cell in zip(indexes.tolist(), services, statuses, strict=True):
        message = messages[row]
        if message is None:
            text = example_of(lines.line(row))
        elif is_request(message):
            text = short_example(message, main_text(STATUS, status_cell, lines.line, row))
        else:
            text = short_example(message, None)
        service = main_text(SERVICE, service_cell, lines.line, row) or ""
        yield _Example(
            portion.sort_ms.item(row),
            portion.times_ms.item(row),
            portion.offsets.item(row),
            text,
            one_line(service[:SERVICE_LENGTH_MAX]),
        )


def _deferred_examples(rows: SelectedRows) -> Iterator[_Example]:
    """Yield some rows as examples without a text. A full ``SignatureTable`` needs the services."""
    services = rows.stored_table([SERVICE.name]).cells(SERVICE.name).at(np.arange(len(rows)))
    names = {
        cell: "" if cell is IRREGULAR else as_readings(cell).value or "" for cell in set(services)
    }
    columns = rows.sort_ms.tolist(), rows.times_ms.tolist(), rows.offsets.tolist()
    for sort_ms, time_ms, offset, cell in zip(*columns, services, strict=True):
        service = one_line(names[cell][:SERVICE_LENGTH_MAX])
        yield _Example(sort_ms, time_ms, offset, "", service, is_deferred=True)


def _examples_for_loki(
    portion: Portion, indexes: Integers, found: LineSignatures
) -> Iterator[_Example]:
    """Yield some rows as examples that have a pattern in place of their text."""
    for row in indexes.tolist():
        line = portion.lines.line(row)
        signature = found.distinct[found.codes[row]]
        yield _Example(
            portion.sort_ms.item(row),
            portion.times_ms.item(row),
            portion.offsets.item(row),
            text="",
            service=stream_label(line, SERVICE_NAME)[:SERVICE_LENGTH_MAX],
            line_pattern=line_pattern(signature.text, line.value.decode("utf-8", "replace")),
            detected_level=stream_label(line, DETECTED_LEVEL)[:_LEVEL_LENGTH_MAX],
        )


class _Trend(NamedTuple):
    """The times of one signature, as in ``SignatureCount``."""

    first_ms: int
    last_ms: int
    interval_ms: int
    counts: list[int]


def _trends(numbers: Integers, times_ms: Integers, shortest_ms: int) -> Iterator[_Trend]:
    """Return the trend of each signature, given the signature and the time of each line."""
    order = numbers.astype(np.min_scalar_type(_SIGNATURES_MAX)).argsort(kind="stable")  # linear
    starts = np.flatnonzero(np.diff(numbers[order], prepend=-1))
    first_ms = np.minimum.reduceat(times_ms[order], starts)
    last_ms = np.maximum.reduceat(times_ms[order], starts)
    chosen = map(interval_for, first_ms.tolist(), last_ms.tolist(), repeat(shortest_ms))
    intervals_ms = integers_of(chosen, len(starts))
    # The buckets of all signatures follow one another in one array.
    first_buckets = first_ms // intervals_ms
    bounds = np.append(0, np.cumsum(last_ms // intervals_ms - first_buckets + 1))
    buckets = times_ms // intervals_ms[numbers] - first_buckets[numbers] + bounds[numbers]
    counts = np.bincount(buckets).tolist()
    own_counts = map(counts.__getitem__, map(slice, bounds.tolist(), bounds[1:].tolist()))
    return map(_Trend, first_ms.tolist(), last_ms.tolist(), intervals_ms.tolist(), own_counts)
