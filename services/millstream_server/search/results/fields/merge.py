"""Merges the tallies of all scans in bounded memory. No I/O.

Whenever rare entries are dropped, the largest dropped count is added to a total *loss*. An entry
that survives such a step has lost nothing in it, and notes that amount as *spared*. Its error is
the loss minus what it was spared, so an entry that is frequent in every chunk stays exact.
"""

import heapq
from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import repeat

from millstream.v1 import search_fields_pb2 as fields_pb
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.fields.extraction.names import OPTIONAL_PREFIXES
from millstream_server.logs.fields.own_values.line_field import cached_field
from millstream_server.search.results.fields import pruning
from millstream_server.search.results.fields.pruning import (
    SPELLINGS_MAX,
    identities,
    identity,
    kept_per_field,
    surplus_fields,
)
from millstream_server.search.scan.counting.bulk import add_counts
from millstream_server.search.terms.groups import name_for, spellings_condition
from millstream_server.search.terms.values import quoted_name

_TOP_DEFAULT = 5
# Merging this many values blocks the event loop for about a millisecond.
_VALUES_PER_STEP = 500
# Values are pruned to these numbers once there are twice as many.
_VALUES_KEPT = 15_000
_VALUES_KEPT_PER_FIELD = 2500
# A list must fit into the 4 MiB that gRPC clients accept by default.
_LISTED_BYTES_MAX = 2 << 20


class _Field:
    def __init__(self) -> None:
        self.lines = 0
        self.spared = 0
        self.types: Counter[str] = Counter()
        self.is_duplicate = True
        #: The count of each value, and the amount that it was spared, by its identity.
        self.values: dict[str, int] = {}
        self.spared_values: dict[str, int] = {}
        self.loss = 0
        self.distinct_values = 0
        # For a value, the count of each spelling other than its identity.
        self._variants: dict[str, dict[str, int]] = {}

    def add(self, scanned: pb.ScannedField) -> None:
        self.lines += scanned.lines
        for kind, count in scanned.types.items():
            self.types[kind] += count
        self.is_duplicate &= scanned.is_duplicate
        spellings = scanned.spellings[:]
        counts = scanned.counts[:]
        keys = identities(spellings)
        add_counts(self.values, keys, counts)
        if keys != spellings:
            for key, spelling, count in zip(keys, spellings, counts, strict=True):
                if key != spelling:
                    self._add_variant(key, spelling, count)
        self._lose(scanned.dropped_value_lines, keys)
        self.distinct_values = max(self.distinct_values, scanned.distinct_values, len(self.values))

    def has_group(self, label: str) -> bool:
        return identity(label) in self.values

    def spellings(self, key: str) -> list[str]:
        """Return the spellings of a value, the most frequent first."""
        variants = self._variants.get(key, {})
        counts = {**variants, key: self.values[key] - sum(variants.values())}
        return sorted(filter(counts.get, counts), key=lambda each: (-counts[each], each))

    def prune(self, limit: int) -> None:
        ranked = sorted(self.values.items(), key=lambda item: -item[1])
        # The true count of a dropped value is at most `count + loss - spared`.
        dropped = max(0, *(count - self.spared_values.pop(key, 0) for key, count in ranked[limit:]))
        self.values = dict(ranked[:limit])
        self._lose(dropped, self.values)
        self._variants = {key: own for key, own in self._variants.items() if key in self.values}

    def _lose(self, lines: int, spared_keys: Iterable[str]) -> None:
        if lines:
            self.loss += lines
            add_counts(self.spared_values, list(set(spared_keys)), repeat(lines))

    def _add_variant(self, key: str, spelling: str, count: int) -> None:
        variants = self._variants.setdefault(key, {})
        variants[spelling] = variants.get(spelling, 0) + count
        if len(variants) > SPELLINGS_MAX:  # The lines must not seem to spell the identity.
            rarest = variants.pop(min(variants, key=variants.__getitem__))
            variants[max(variants, key=variants.__getitem__)] += rarest


class FieldTotals:
    """The ``Aggregation`` of one call of `ListFields`."""

    def __init__(
        self, request: fields_pb.ListFieldsRequest, *, with_prefixes: bool = False
    ) -> None:
        self._with_prefixes = with_prefixes or any(
            name.startswith(OPTIONAL_PREFIXES) for name in request.fields
        )
        self._asked = fields_pb.ListFieldsRequest(
            top=request.top if request.HasField("top") else _TOP_DEFAULT,
            fields=request.fields,
            value_contains=request.value_contains,
        )
        self._fields: dict[str, _Field] = {}
        self._loss = 0
        self._unnamed_lines = 0
        self.total_lines = 0

    @property
    def needs_prefixes(self) -> bool:
        """True if the listing must start again ``with_prefixes``. A line has a key such as
        ``extra.id``, and a query for that name also finds the ``id`` within other lines' ``extra``.
        This is rare, and always tallying both names would be slow."""
        return not self._with_prefixes and any(
            name.startswith(OPTIONAL_PREFIXES) and name.partition(".")[2] in self._fields
            for name in self._fields
        )

    def ask(self, request: pb.SearchSpanRequest) -> None:
        """Ask a scan for the fields of its lines."""
        request.fields.listing.CopyFrom(self._asked)
        request.fields.with_prefixes = self._with_prefixes
        request.accepts_exact_labels = True

    def add(self, response: pb.SearchSpanResponse) -> Iterator[None]:
        """Merge the tallies of a scan, and yield between the steps."""
        result = response.fields
        fields = self._fields
        if not result.total_lines:
            return
        self.total_lines += result.total_lines
        self._unnamed_lines += result.unnamed_lines
        self._loss += result.dropped_field_lines
        work = 0
        for scanned in result.fields:
            field = fields.get(scanned.name) or fields.setdefault(scanned.name, _Field())
            field.add(scanned)
            work += 1 + len(scanned.counts)
            if work >= _VALUES_PER_STEP:
                work = 0
                yield
        for name in {scanned.name for scanned in result.fields}:  # A name may repeat.
            fields[name].spared += result.dropped_field_lines
        self._prune_fields()
        sizes = [len(field.values) for field in fields.values()]
        limit = min(_VALUES_KEPT_PER_FIELD, kept_per_field(sizes, _VALUES_KEPT, self._asked.top))
        for field in fields.values():
            if len(field.values) > 2 * limit:
                yield
                field.prune(limit)

    def write(self, result: fields_pb.FieldList) -> Iterator[None]:
        """Fill a list with the totals so far, and yield between the steps."""
        result.total_lines = self.total_lines
        result.omitted_field_lines = min(self.total_lines, max(self._loss, self._unnamed_lines))
        listed = {name: field for name, field in self._fields.items() if not field.is_duplicate}
        bytes_left = _LISTED_BYTES_MAX
        for index, name in enumerate(sorted(listed, key=lambda name: (-listed[name].lines, name))):
            field = listed[name]
            missed = self._loss - field.spared
            summary = result.fields.add(
                name=name,
                query_name=quoted_name(name),
                types=sorted(field.types, key=lambda kind: (-field.types[kind], kind)),
                lines=field.lines,
                lines_error=min(missed, self.total_lines - field.lines),
                distinct_values=field.distinct_values,
                count_error=field.loss + missed,
            )
            # Each later field keeps at least half of an equal share.
            reserved = (len(listed) - index - 1) * _LISTED_BYTES_MAX // (2 * len(listed))
            bytes_left -= self._write_values(summary, field, bytes_left - reserved)
            yield

    def _write_values(self, summary: fields_pb.FieldSummary, field: _Field, bytes_max: int) -> int:
        """Add the most frequent values, and return their size."""
        values = field.values
        named = cached_field(summary.name)
        knows_all = not (summary.count_error or self._asked.value_contains)
        size_bytes = 0
        for key in heapq.nsmallest(self._asked.top, values, lambda key: (-values[key], key)):
            spellings = field.spellings(key)
            name = summary.query_name
            condition = spellings_condition(named, spellings, field.has_group, knows_all=knows_all)
            entry = fields_pb.FieldValue(
                value=name_for(spellings[0], field.has_group),
                count=values[key],
                count_error=summary.count_error - field.spared_values.get(key, 0),
                # The empty group of a count also has the lines without the field.
                condition=condition if key else f'({name}="" {name}==="")',
            )
            if size_bytes + entry.ByteSize() > bytes_max:
                break
            size_bytes += entry.ByteSize()
            summary.values.append(entry)
        return size_bytes

    def _prune_fields(self) -> None:
        fields = self._fields
        if len(fields) <= pruning.FIELDS_MAX:
            return
        lines = {name: min(field.types.total(), self.total_lines) for name, field in fields.items()}
        dropped = max(0, *(lines[name] - fields.pop(name).spared for name in surplus_fields(lines)))
        self._loss += dropped
        for field in fields.values():
            field.spared += dropped
