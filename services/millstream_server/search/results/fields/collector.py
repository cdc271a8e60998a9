"""Tallies the fields of the hits of one scan. No I/O."""

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from itertools import compress, islice
from operator import itemgetter
from typing import Any

import numpy as np

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.line.fields import ParsedLine, as_text
from millstream_server.logs.line.folding import fold
from millstream_server.search.language.groups import label_for
from millstream_server.search.language.terms import Term
from millstream_server.search.language.values import ABBREVIATION_LENGTH
from millstream_server.search.results.fields.tallying.lookup import fields_in
from millstream_server.search.results.fields.tallying.members import is_constant
from millstream_server.search.results.fields.tallying.packed_ids import PackedIds
from millstream_server.search.results.fields.tallying.pruning import (
    FIELDS_MAX,
    SPELLINGS_MAX,
    identity,
    surplus_fields,
    values_per_field,
)
from millstream_server.search.results.fields.tallying.records import DecodedRecords
from millstream_server.search.scan.collectors import BulkCollector
from millstream_server.search.scan.source import Candidate
from millstream_server.storage.batches.kafka_records import Fields

# The lines that are decoded together should fit into the processor's cache.
_BLOCK_LINES = 1024
_BLOCK_BYTES = 512 * 1024
# A scan stops at these sizes.
_COUNTED_FIELDS_MAX = 10 * FIELDS_MAX
_COUNTED_VALUES_MAX = 250_000
# The values in a response. Even long ones must fit into a message.
_SENT_VALUES_MAX = 10_000
_SENT_PER_FIELD_MAX = 1000
# A field with more values cannot be exact anyway, and merging its rare values takes time.
_SENT_OF_MANY = 250
_SENT_SPELLINGS_MAX = 4000
_VALUE = itemgetter(3)
# Finds the lines that may be numbers with another notation.
_UNUSUAL_NUMBER = re.compile(r"\n(-?[0-9](?:[0-9]*+\.|e)[-+e0-9]++)(?=\n)")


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

    def count(self, column: Sequence[Any]) -> None:
        if self.ids.count or not (self.values or is_constant(column)):
            if not column or self.ids.add(column):
                return
            self.values = self.ids.counts()
            self.ids = PackedIds()
        if is_constant(column):
            self.values[column[0]] += len(column)
        else:
            self.values.update(column)


class FieldCollector(BulkCollector):
    """Counts exactly, and drops rare values only from its response."""

    def __init__(self, request: pb.SearchSpanRequest, term: Term | None) -> None:
        super().__init__(term)
        self._topic = request.topic
        self._asked = request.fields.listing
        self._with_prefixes = request.fields.with_prefixes
        self._records: list[Fields] = []
        self._lines: dict[int, ParsedLine] = {}
        self._size_bytes = 0
        self._tallies: dict[str, _Tally] = defaultdict(_Tally)
        self._total_lines = 0
        self._unnamed_lines = 0
        self._spellings_left = _SENT_SPELLINGS_MAX

    def add(
        self,
        sort_ms: int,
        time_ms: int,
        offset: int,
        epoch: int,
        fields: Fields,
        line: ParsedLine | None,
    ) -> None:
        """Take a record that matches."""
        if line is not None:
            self._lines[len(self._records)] = line
        self._extend([fields])

    def add_all(self, hits: Sequence[Candidate]) -> None:
        """Take several records that match."""
        self._extend([fields for _, _, _, _, fields in hits])

    def write(self, response: pb.SearchSpanResponse) -> None:
        """Put the tallies into a response."""
        self._count_block()
        tallies = self._tallies
        result = response.fields
        result.total_lines = self._total_lines
        result.unnamed_lines = self._unnamed_lines
        lines = {
            name: min(tally.types.total(), self._total_lines) for name, tally in tallies.items()
        }
        for name in surplus_fields(lines):
            result.dropped_field_lines = max(result.dropped_field_lines, lines[name])
            del tallies[name]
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

    def _extend(self, records: list[Fields]) -> None:
        self._records += records
        self._size_bytes += sum(map(len, filter(None, map(_VALUE, records))))
        if len(self._records) >= _BLOCK_LINES or self._size_bytes >= _BLOCK_BYTES:
            self._count_block()

    def _count_block(self) -> None:
        if not self._records:
            return
        records = DecodedRecords(
            self._topic, self._records, self._lines, with_prefixes=self._with_prefixes
        )
        self._records = []
        self._lines = {}
        self._size_bytes = 0
        self._total_lines += len(records.rows)
        self._unnamed_lines += 0 if self._asked.fields else len(records.unnamed)
        for name, found in fields_in(records, self._asked.fields).items():
            tally = self._tallies[name]
            tally.lines += found.lines
            tally.types.update(found.types)
            tally.is_duplicate &= found.is_duplicate
            for column in found.columns if self._asked.top else ():
                tally.count(column)
        value_count = sum(len(tally.values) + tally.ids.count for tally in self._tallies.values())
        self.is_full = len(self._tallies) > _COUNTED_FIELDS_MAX or value_count > _COUNTED_VALUES_MAX

    def _labels(self, tally: _Tally) -> dict[str, int]:
        """Return the count for each spelling of the wanted values."""
        counts: dict[Any, int] = tally.values
        if tally.types.keys() == {"number"} and set(map(type, counts)) == {int}:
            counts = dict(zip(map(str, counts), counts.values(), strict=True))
        elif tally.types.keys() != {"string"}:
            counts = _regrouped(counts, map(as_text, counts))
        part = fold(self._asked.value_contains)
        if part:
            counts = {text: count for text, count in counts.items() if part in fold(text)}
        if max(map(len, counts), default=0) > ABBREVIATION_LENGTH or not "".join(counts).isascii():
            counts = _regrouped(counts, map(label_for, counts))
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
    sums: dict[str, int] = {}
    for key, count in zip(keys, counts.values(), strict=True):
        sums[key] = sums.get(key, 0) + count
    return sums


def _by_value(labels: dict[str, int]) -> tuple[dict[str, int], dict[str, list[str]]]:
    """Return the count of each value under its most frequent spelling, and its other spellings."""
    if _are_distinct(labels):
        return labels, {}
    groups = defaultdict(list)
    for label in sorted(labels, key=labels.__getitem__, reverse=True):
        groups[identity(label)].append(label)
    totals = {group[0]: sum(map(labels.__getitem__, group)) for group in groups.values()}
    return totals, {group[0]: group[1:] for group in groups.values() if len(group) > 1}


def _are_distinct(labels: dict[str, int]) -> bool:
    """True if all labels are certainly different values. This is much faster than ``identity``."""
    joined = "\n".join(labels)
    if "…" in joined or joined.count("\n") >= len(labels):
        return False
    folded = fold(joined)
    texts = labels.keys() if folded == joined else set(folded.split("\n"))
    numbers = _UNUSUAL_NUMBER.findall(f"\n{folded}\n")
    changed = [plain for number in numbers if (plain := identity(number)) != number]
    is_unique = len(texts) == len(labels) and len(set(changed)) == len(changed)
    return is_unique and texts.isdisjoint(changed)
