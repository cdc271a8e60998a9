"""Merges the tallies of all scans in bounded memory. No I/O.

Whenever rare entries are dropped, the largest dropped count is added to a total *loss*. An entry
that survives such a step has lost nothing in it, and notes that amount as *spared*. Its error is
the loss minus what it was spared, so an entry that is frequent in every chunk stays exact.
"""

import heapq
from collections import Counter
from collections.abc import Iterator

from millstream.v1 import search_fields_pb2 as fields_pb
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.fields.line_field import LineField
from millstream_server.logs.fields.listed_names import OPTIONAL_PREFIXES
from millstream_server.search.results.fields.pruning import (
    SPELLINGS_MAX,
    identities,
    identity,
    surplus_fields,
    values_per_field,
)
from millstream_server.search.terms.groups import condition_for, may_find_numbers, name_for
from millstream_server.search.terms.values import quoted_name

_TOP_DEFAULT = 5
# Values are pruned to these numbers once there are twice as many.
_VALUES_KEPT = 15_000
_VALUES_KEPT_PER_FIELD = 2500
# A list must fit into the 4 MiB that gRPC clients accept by default.
_LISTED_BYTES_MAX = 2 << 20


class _Value:
    __slots__ = ("count", "spared", "spellings")

    def __init__(self) -> None:
        self.count = 0
        self.spared = 0
        self.spellings: dict[str, int] = {}

    @property
    def label(self) -> str:
        return min(self.spellings, key=lambda spelling: (-self.spellings[spelling], spelling))


class _Field:
    def __init__(self) -> None:
        self.lines = 0
        self.spared = 0
        self.types: Counter[str] = Counter()
        self.is_duplicate = True
        self.values: dict[str, _Value] = {}
        self.loss = 0
        self.distinct_values = 0

    def add(self, scanned: pb.ScannedField) -> None:
        self.lines += scanned.lines
        self.types.update(scanned.types)
        self.is_duplicate &= scanned.is_duplicate
        values = self.values
        present = set()
        labels = list(scanned.spellings)
        for key, spelling, count in zip(identities(labels), labels, scanned.counts, strict=True):
            value = values.get(key) or values.setdefault(key, _Value())
            value.count += count
            spellings = value.spellings
            spellings[spelling] = spellings.get(spelling, 0) + count
            if len(spellings) > SPELLINGS_MAX:
                del spellings[min(spellings, key=spellings.__getitem__)]
            present.add(value)
        dropped = scanned.dropped_value_lines
        self.loss += dropped
        for value in present if dropped else ():
            value.spared += dropped
        self.distinct_values = max(self.distinct_values, scanned.distinct_values, len(values))

    def has_group(self, label: str) -> bool:
        return identity(label) in self.values

    def prune(self, limit: int) -> None:
        ranked = sorted(self.values.items(), key=lambda item: -item[1].count)
        # The true count of a dropped value is at most `count + loss - spared`.
        dropped = max(0, *(value.count - value.spared for _, value in ranked[limit:]))
        self.values = dict(ranked[:limit])
        self.loss += dropped
        for value in self.values.values():
            value.spared += dropped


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

    def add(self, response: pb.SearchSpanResponse) -> Iterator[None]:
        """Merge the tallies of a scan, and yield between the steps."""
        result = response.fields
        fields = self._fields
        if not result.total_lines:
            return
        self.total_lines += result.total_lines
        self._unnamed_lines += result.unnamed_lines
        self._loss += result.dropped_field_lines
        for scanned in result.fields:
            field = fields.get(scanned.name) or fields.setdefault(scanned.name, _Field())
            field.add(scanned)
            yield
        for name in {scanned.name for scanned in result.fields}:  # A name may repeat.
            fields[name].spared += result.dropped_field_lines
        self._prune_fields()
        sizes = [len(field.values) for field in fields.values()]
        limit = min(_VALUES_KEPT_PER_FIELD, values_per_field(sizes, _VALUES_KEPT))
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
        named = LineField(summary.name)
        has_group = None if summary.count_error or self._asked.value_contains else field.has_group
        size_bytes = 0
        for key in heapq.nsmallest(self._asked.top, values, lambda key: (-values[key].count, key)):
            value = values[key]
            name = summary.query_name
            condition = condition_for(named, value.label, may_find_numbers(value.label, has_group))
            entry = fields_pb.FieldValue(
                value=name_for(value.label, field.has_group),
                count=value.count,
                count_error=summary.count_error - value.spared,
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
        lines = {name: min(field.types.total(), self.total_lines) for name, field in fields.items()}
        surplus = surplus_fields(lines)
        if surplus:
            dropped = max(0, *(lines[name] - fields.pop(name).spared for name in surplus))
            self._loss += dropped
            for field in fields.values():
                field.spared += dropped
