"""Rewrites the batches of appends according to a topic's policies. No I/O.

The batches of all appends become one ``TaskRecords``, where each record has a provisional offset.
A batch in which no policy has changed anything keeps its bytes. Any other batch is built again from
its remaining rows. It keeps its producer, its sequence numbers and its range of offsets, so a
removed record leaves a gap, as after compaction.
"""

from collections.abc import Iterator, Sequence
from functools import partial, reduce
from itertools import compress, count
from operator import or_
from typing import NamedTuple

from millstream.record import parse_header
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.parsers.matching.parser_set import ONLY_EVENTS, ParserSet
from millstream_server.policies.rewriting.decisions import DecidedRows, decide_rows, removed_errors
from millstream_server.policies.rewriting.joined import JoinedLines, split_lines_in
from millstream_server.policies.rewriting.messages import (
    RewriteResult,
    RuleCount,
    SplitStage,
    TopicRules,
)
from millstream_server.policies.rewriting.records.columnar import ColumnarRecords
from millstream_server.policies.rewriting.records.compacted import CompactedRecords
from millstream_server.policies.rewriting.records.interface import GrownTooLargeError, TaskRecords
from millstream_server.policies.rewriting.records.listed import ListedRecords
from millstream_server.policies.rewriting.records.typed import TypedRecords
from millstream_server.policies.rewriting.records.typed_parts import PartFinder, TypedPart
from millstream_server.schemas.decoding.registry import NO_SCHEMAS, Schemas
from millstream_server.sealing.rows.decoding import DecodedBatch, decode_batch

# With a mask and a drop on mixed formats, a list is cheaper than columns up to about this size.
_LISTED_RECORDS_MAX = 24
_LISTED_BYTES_MAX = 32 * 1024


class InvalidBatchError(Exception):
    """A batch has records that cannot be read, so they cannot be checked for secrets either."""


class _SentBatch(NamedTuple):
    """A batch, whose header has its provisional base offset."""

    data: bytes
    decoded: DecodedBatch

    @property
    def rows(self) -> slice:
        """Its place among the records. A row's number is its provisional offset."""
        return slice(self.decoded.header.base_offset, self.decoded.header.next_offset)


def rewrite_appends(
    rules: TopicRules, appends: Sequence[Sequence[bytes]], schemas: Schemas = NO_SCHEMAS
) -> list[RewriteResult]:
    """Return the result for the batches of each append. Raises InvalidBatchError or
    RegistryNeeded."""
    try:
        return _rewritten(rules, appends, schemas, may_grow=True)
    except GrownTooLargeError:
        if len(appends) == 1:
            return _rewritten(rules, appends, schemas, may_grow=False)
    return [result for batches in appends for result in rewrite_appends(rules, [batches], schemas)]


def decode_appends(appends: Sequence[Sequence[bytes]], schemas: Schemas) -> list[RewriteResult]:
    """Like ``rewrite_appends``, for ``RewriteResult.lines``."""
    results = []
    for own in _decoded(appends):
        finder = PartFinder(schemas)
        finder.read(batch.decoded for batch in own)
        lines = tuple(
            (row - own[0].rows.start, part.name, part.line)
            for row, parts in finder.parts.items()
            for part in parts
            if part.line is not None
        )
        results.append(RewriteResult(lines=lines))
    return results


def _rewritten(
    rules: TopicRules, appends: Sequence[Sequence[bytes]], schemas: Schemas, *, may_grow: bool
) -> list[RewriteResult]:
    sent = list(_decoded(appends))
    batches = [batch for own in sent for batch in own]
    lines: list[range] = []
    if rules.split_stage is SplitStage.SENT and any(rule.mask for rule in rules.rules):
        lines = [rows for batch in batches for rows in split_lines_in(batch.decoded)]
    if lines and len(appends) > 1:  # The others need not be read as a list.
        return [result for own in appends for result in rewrite_appends(rules, [own], schemas)]
    finder = PartFinder(schemas, needs_unregistered=rules.masks_fields)
    finder.read(batch.decoded for batch in batches)
    # A part with a schema is masked by the positions in its own record.
    lines = [rows for rows in lines if finder.parts.keys().isdisjoint(rows)]
    read_with = partial(
        _records_of,
        rules,
        batches,
        finder.parts,
        schemas,
        may_grow=may_grow,
        needs_list=bool(lines),
    )
    records = read_with(ParserSet.decode(rules.parsers))
    joined = JoinedLines(records, lines) if lines and isinstance(records, ListedRecords) else None
    events = read_with(ONLY_EVENTS) if rules.reads_events else None
    unregistered = finder.unregistered
    if isinstance(records, CompactedRecords):
        unregistered = {row: own for row, own in unregistered.items() if records.has_value(row)}
    decided = decide_rows(rules, records, events, unregistered, joined.join if joined else None)
    if not (decided.affected or decided.rejected or decided.passed):
        return [RewriteResult()] * len(sent)
    is_stored = joined.split_again(decided) if joined else decided.is_kept
    is_changed = _in_any([*decided.affected.values(), *decided.rejected.values()], len(records))
    is_rejected = _in_any(list(decided.rejected.values()), len(records))
    changed = [batch.decoded.header for batch in batches if any(is_changed[batch.rows])]
    rebuilt = dict(zip(changed, records.rebuilt(changed, is_stored), strict=True))
    value_sizes = records.value_sizes()
    is_error = removed_errors(records, decided.is_kept)
    results = []
    for own in sent:
        own_rows = slice(own[0].rows.start, own[-1].rows.stop)
        counts = tuple(_counts(decided, own_rows, value_sizes, is_error))
        if not any(is_changed[own_rows]):
            results.append(RewriteResult(None, counts))
            continue
        stored = [data for batch in own for data in rebuilt.get(batch.decoded.header, [batch.data])]
        rejected = tuple(compress(count(), is_rejected[own_rows])) if decided.rejected else ()
        results.append(RewriteResult(stored, counts, rejected=rejected))
    return results


def _in_any(row_sets: Sequence[Booleans], row_count: int) -> list[bool]:
    return reduce(or_, row_sets).tolist() if row_sets else [False] * row_count


def _records_of(
    rules: TopicRules,
    batches: list[_SentBatch],
    parts: dict[int, list[TypedPart]],
    schemas: Schemas,
    parsers: ParserSet,
    *,
    may_grow: bool,
    needs_list: bool,
) -> TaskRecords:
    decoded = [batch.decoded for batch in batches]
    if parts or rules.is_compacted:
        typed_form = CompactedRecords if rules.is_compacted else TypedRecords
        return typed_form(
            rules.topic,
            parsers,
            decoded,
            parts,
            schemas,
            may_grow=may_grow,
            is_log_topic=rules.is_log_topic,
        )
    size_bytes = sum(batch.size_bytes for batch in decoded)
    is_large = batches[-1].rows.stop > _LISTED_RECORDS_MAX or size_bytes > _LISTED_BYTES_MAX
    form = ColumnarRecords if is_large and not needs_list else ListedRecords
    return form(rules.topic, parsers, decoded, may_grow=may_grow, is_log_topic=rules.is_log_topic)


def _decoded(appends: Sequence[Sequence[bytes]]) -> Iterator[list[_SentBatch]]:
    offset = 0
    for batches in appends:
        own = []
        for data in batches:
            header = parse_header(data)._replace(base_offset=offset)
            try:
                decoded = decode_batch(data, header)
            except ValueError:
                decoded = None
            # The validation of a Kafka batch reads only its first and its last record in full.
            if decoded is None or (header.is_kafka and decoded.placeholder is None):
                raise InvalidBatchError("a record of the batch is malformed")
            own.append(_SentBatch(data, decoded))
            offset = header.next_offset
        yield own


def _counts(
    decided: DecidedRows, rows: slice, value_sizes: Integers, is_error: Booleans
) -> Iterator[RuleCount]:
    for name, is_affected in decided.affected.items():
        sizes = value_sizes[rows][is_affected[rows]].tolist()
        if sizes:
            error_count = is_error[rows][is_affected[rows]].tolist().count(True)
            yield RuleCount(name, len(sizes), sum(sizes), error_count)
    for name, is_rejected in decided.rejected.items():
        own_rows = compress(count(rows.start), is_rejected[rows].tolist())
        if parts := [decided.binary_parts[name][row] for row in own_rows]:
            distinct = tuple(dict.fromkeys(parts))
            yield RuleCount(name, 0, 0, rejected_count=len(parts), rejected_parts=distinct)
    for name, is_passed in decided.passed.items():
        if passed_count := is_passed[rows].tolist().count(True):
            yield RuleCount(name, 0, 0, passed_count=passed_count)
