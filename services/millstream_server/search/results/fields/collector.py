"""Tallies the fields of the hits of one scan. No I/O."""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import compress, islice, repeat
from typing import Any

import numpy as np

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.columns.lists import lengths_of, mask_of
from millstream_server.logs.fields.bulk.members.entries import numbered
from millstream_server.logs.fields.numbers import number_in
from millstream_server.logs.formats.folding import fold
from millstream_server.logs.formats.table import ALIASES
from millstream_server.search.derived_fields.extractions import extracted_names
from millstream_server.search.derived_fields.fields import DerivedField, field_for
from millstream_server.search.language.parser import extractions_in
from millstream_server.search.results.fields.tallying.derived import derived_values
from millstream_server.search.results.fields.tallying.lookup import FoundField, fields_in
from millstream_server.search.results.fields.tallying.members import is_constant
from millstream_server.search.results.fields.tallying.names import TOPIC
from millstream_server.search.results.fields.tallying.packed_ids import PackedIds
from millstream_server.search.results.fields.tallying.pruning import (
    FIELDS_MAX,
    SPELLINGS_MAX,
    surplus_fields,
    values_per_field,
)
from millstream_server.search.results.fields.tallying.records import DecodedRecords
from millstream_server.search.results.fields.tallying.spellings import identities
from millstream_server.search.results.portions import Portion, PortionCollector
from millstream_server.search.terms.groups import label_for
from millstream_server.search.terms.term import Term
from millstream_server.search.terms.values import ABBREVIATION_LENGTH

# The values of a portion take about twenty times its size in memory.
_PORTION_LINES = 16_384
_PORTION_BYTES = 2 << 20
# Lines can have these fields without any member of their names.
_ALWAYS_COUNTED = (*ALIASES, TOPIC)
# A scan stops at these sizes.
_COUNTED_FIELDS_MAX = 3 * FIELDS_MAX
_COUNTED_VALUES_MAX = 250_000
# The values in a response. Even long ones must fit into a message.
_SENT_VALUES_MAX = 10_000
_SENT_PER_FIELD_MAX = 1000
# A field with more values cannot be exact anyway, and merging its rare values takes time.
_SENT_OF_MANY = 250
_SENT_SPELLINGS_MAX = 4000


class _Tally:
    """The exact figures of one field."""

    def __init__(self) -> None:
        self.lines = 0
        self.types: Counter[str] = Counter()
        self.values: Counter[Any] = Counter()
        #: This has the values instead of ``values``, as long as all of them fit.
        self.ids = PackedIds()
        self.omitted_ids = 0
        self.is_duplicate = True

    def add(self, found: FoundField, *, with_values: bool) -> None:
        self.lines += found.lines
        self.types.update(found.types)
        self.is_duplicate &= found.is_duplicate
        if not with_values:
            return
        if found.counts:
            self._unpack_ids()
            self.values.update(found.counts)
        for column in found.columns:
            self._count(column)

    def add_derived(self, counts: Counter[str], *, with_values: bool) -> None:
        self.lines += counts.total()
        self.is_duplicate = False
        for text, count in counts.items():
            self.types["string" if number_in(text) is None else "number"] += count
        if with_values:
            self.values.update(counts)

    def _unpack_ids(self) -> None:
        if self.ids.count:
            self.values = self.ids.counts()
            self.ids = PackedIds()

    def _count(self, column: Sequence[Any]) -> None:
        if self.ids.count or not (self.values or is_constant(column)):
            if not column or self.ids.add(column):
                return
            self._unpack_ids()
        if is_constant(column):
            self.values[column[0]] += len(column)
        else:
            self.values.update(column)


class FieldCollector(PortionCollector):
    """Counts exactly, and drops rare values only from its response."""

    needs_times = False

    def __init__(self, request: pb.SearchSpanRequest, term: Term | None) -> None:
        super().__init__(term, lines_max=_PORTION_LINES, bytes_max=_PORTION_BYTES)
        self._topic = request.topic
        self._asked = request.fields.listing
        self._with_prefixes = request.fields.with_prefixes
        extractions = extractions_in(request.query)
        self._derived = {
            name: field
            for name in self._asked.fields or extracted_names(extractions)
            if isinstance(field := field_for(name, extractions), DerivedField)
        }
        self._tallies: dict[str, _Tally] = defaultdict(_Tally)
        self._total_lines = 0
        self._unnamed_lines = 0
        self._dropped_field_lines = 0
        self._spellings_left = _SENT_SPELLINGS_MAX

    def add_portion(self, portion: Portion) -> int:
        """Take all rows, and return their number."""
        records = DecodedRecords(self._topic, portion, with_prefixes=self._with_prefixes)
        self._total_lines += len(records)
        names: Collection[str] = self._asked.fields
        if not names:
            names = [*_ALWAYS_COUNTED, *self._chosen_names(records.value_counts)]
            self._unnamed_lines += int(records.is_unnamed.sum())
        for name, counts in derived_values(portion.lines, self._derived.values()).items():
            self._tallies[name].add_derived(counts, with_values=self._asked.top > 0)
        names = [name for name in names if name not in self._derived]
        found_fields = fields_in(records, names, marks_duplicates=not self._asked.fields)
        for name, found in found_fields.items():
            self._tallies[name].add(found, with_values=self._asked.top > 0)
        value_count = sum(len(tally.values) + tally.ids.count for tally in self._tallies.values())
        self.is_full |= value_count > _COUNTED_VALUES_MAX
        return len(records)

    def write_result(self, response: pb.SearchSpanResponse) -> None:
        """Put the tallies into a response."""
        tallies = self._tallies
        result = response.fields
        result.total_lines = self._total_lines
        result.unnamed_lines = self._unnamed_lines
        self._drop_surplus({name: tally.types.total() for name, tally in tallies.items()})
        result.dropped_field_lines = self._dropped_field_lines
        for tally in tallies.values():
            if tally.ids.count:
                # One more value than can be sent shows the largest dropped count.
                limit = tally.ids.count if self._asked.value_contains else _SENT_PER_FIELD_MAX + 1
                tally.values, tally.omitted_ids = tally.ids.frequent(limit)
        sizes = (len(tally.values) for tally in tallies.values())
        values_max = min(_SENT_PER_FIELD_MAX, values_per_field(sizes, _SENT_VALUES_MAX))
        for name, tally in tallies.items():
            field = result.fields.add(
                name=name, lines=tally.lines, types=tally.types, is_duplicate=tally.is_duplicate
            )
            self._write_values(field, self._labels(tally), values_max)
            field.distinct_values += tally.omitted_ids

    def _chosen_names(self, value_counts: dict[str, int]) -> set[str]:
        """Return the other names to count in a portion. If there are too many, some are dropped
        first. The scan then stops, because the figures of its fields must be exact."""
        names = value_counts.keys() - _ALWAYS_COUNTED
        if len(names | self._tallies.keys()) <= _COUNTED_FIELDS_MAX:
            return names
        counts = Counter(value_counts)
        counts.update({name: tally.types.total() for name, tally in self._tallies.items()})
        for name in _ALWAYS_COUNTED:
            del counts[name]
        self.is_full = True
        return names.difference(self._drop_surplus(counts))

    def _drop_surplus(self, value_counts: Mapping[str, int]) -> list[str]:
        """Drop the fields that a response cannot hold, and return their names."""
        limited = map(min, value_counts.values(), repeat(self._total_lines))
        lines = dict(zip(value_counts, limited, strict=True))
        surplus = surplus_fields(lines)
        self._dropped_field_lines = max(
            [self._dropped_field_lines, *map(lines.__getitem__, surplus)]
        )
        for name in self._tallies.keys() & surplus:
            del self._tallies[name]
        return surplus

    def _labels(self, tally: _Tally) -> dict[str, int]:
        """Return the count for each spelling of the wanted values."""
        counts: dict[Any, int] = tally.values
        if tally.types.keys() == {"number"} and set(map(type, counts)) == {int}:
            counts = dict(zip(map(str, counts), counts.values(), strict=True))
        elif tally.types.keys() != {"string"}:
            counts = _regrouped(counts, _texts(list(counts)))
        part = fold(self._asked.value_contains)
        if part:
            counts = {text: count for text, count in counts.items() if part in fold(text)}
        if max(map(len, counts), default=0) > ABBREVIATION_LENGTH or not "".join(counts).isascii():
            counts = _regrouped(counts, _fitting(list(counts)))
        return counts

    def _write_values(self, field: pb.ScannedField, labels: dict[str, int], limit: int) -> None:
        totals, variants = _by_value(labels)
        field.distinct_values = len(totals)
        if len(totals) <= limit:
            kept = list(totals)
        else:
            limit = min(limit, max(_SENT_OF_MANY, 2 * self._asked.top))
            numbers = np.fromiter(totals.values(), np.int64, len(totals))
            field.dropped_value_lines = dropped = int(np.sort(numbers)[-limit - 1])
            kept = list(compress(totals, (numbers > dropped).tolist()))
            # Values that are no more frequent than a dropped one serve only as examples.
            tied = compress(totals, numbers == dropped)
            kept += islice(tied, max(0, min(limit, self._asked.top) - len(kept)))
        counts = {label: totals[label] for label in kept}
        for label in variants.keys() & counts.keys():
            for variant in variants[label][: min(SPELLINGS_MAX - 1, self._spellings_left)]:
                self._spellings_left -= 1
                counts[variant] = labels[variant]
                counts[label] -= labels[variant]
        field.spellings.extend(counts)
        field.counts.extend(counts.values())


def _regrouped(counts: dict[Any, int], keys: Iterable[str]) -> dict[str, int]:
    codes, distinct = numbered(keys, len(counts))
    sums = np.bincount(codes, list(counts.values()), len(distinct)).astype(np.int64)
    return dict(zip(distinct, sums.tolist(), strict=True))


def _texts(values: list[Any]) -> list[str]:
    """Return ``as_text`` for values other than booleans."""
    return list(map(str, map({None: "null"}.get, values, values)))


def _fitting(texts: list[str]) -> list[str]:
    """Return ``label_for`` for each text."""
    may_change = (lengths_of(texts) > ABBREVIATION_LENGTH) | ~mask_of(map(str.isascii, texts))
    for index in np.flatnonzero(may_change).tolist():
        texts[index] = label_for(texts[index])
    return texts


def _by_value(labels: dict[str, int]) -> tuple[dict[str, int], dict[str, list[str]]]:
    """Return the count of each value under its most frequent spelling, and its other spellings."""
    values = identities(list(labels))
    if len(set(values)) == len(labels):
        return labels, {}
    codes, _ = numbered(values, len(values))
    has_variants = (np.bincount(codes)[codes] > 1).tolist()
    groups = defaultdict(list)
    for label, value in compress(zip(labels, values, strict=True), has_variants):
        groups[value].append(label)
    totals = dict(labels)
    variants = {}
    for group in groups.values():
        label, *others = sorted(group, key=labels.__getitem__, reverse=True)
        totals[label] += sum(map(totals.pop, others))
        variants[label] = others
    return totals, variants
