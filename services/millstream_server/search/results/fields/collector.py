"""Tallies the fields of the hits of one scan. No I/O."""

import heapq
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from itertools import compress, islice, repeat
from operator import ne

import numpy as np

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.lists import booleans_of, numbered
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.derived_fields.extractions import extracted_names
from millstream_server.logs.derived_fields.fields import DerivedField, field_for
from millstream_server.logs.derived_fields.listable_names import is_listable
from millstream_server.logs.fields.bulk.listed_values import ListedValues, listed_values
from millstream_server.logs.fields.bulk.names import LineNames
from millstream_server.logs.fields.bulk.own_values import (
    are_nulls,
    are_numbers,
    named_types,
    spelled_type_codes,
    with_all_lines,
)
from millstream_server.logs.fields.extraction.names import (
    IMPLICIT_NAMES,
    KEY,
    TOPIC,
)
from millstream_server.logs.fields.own_values.value_groups import group_texts
from millstream_server.logs.fields.parsing.numbers import unmarked, without_zero_sign
from millstream_server.logs.formats.folding import fold
from millstream_server.sealing.columns.tallies.kept_values import TOP_MAX
from millstream_server.sealing.columns.tallies.reader import FieldTally, TalliedRows
from millstream_server.search.language.parser import extractions_in
from millstream_server.search.results.fields.derived import derived_values
from millstream_server.search.results.fields.packed_ids import PackedIds
from millstream_server.search.results.fields.pruning import (
    FIELDS_MAX,
    SPELLINGS_MAX,
    identities,
    kept_per_field,
    surplus_fields,
    values_per_field,
)
from millstream_server.search.results.portions import (
    COPIED_LINES_MAX,
    BlockPortion,
    Portion,
    PortionCollector,
)
from millstream_server.search.scan.counting.bulk import add_counts, labels_for
from millstream_server.search.scan.selected_rows import HANDFUL, SelectedRows
from millstream_server.search.terms.term import Term
from millstream_server.search.terms.values import ABBREVIATION_LENGTH, EXACT_MARK, exact

# The values of a portion take about twenty times its size in memory.
_PORTION_LINES = 16_384
_PORTION_BYTES = 4 << 20
_ALWAYS_COUNTED = (*IMPLICIT_NAMES, TOPIC)
# A scan stops at these sizes.
_COUNTED_FIELDS_MAX = 3 * FIELDS_MAX
_COUNTED_VALUES_MAX = 250_000
_PARTIAL_VALUES_MAX = 4000
# The values in a response. Even long ones must fit into a message.
_SENT_VALUES_MAX = 10_000
# More are sent if the caller lists so many, and if they have at most this size.
_SENT_BYTES_MAX = 4 << 20
_SENT_PER_FIELD_MAX = 1000
# A field with more values cannot be exact anyway, and merging its rare values takes time.
_SENT_OF_MANY = 250
_SENT_SPELLINGS_MAX = 4000


class _Tally:
    """The exact figures of one field."""

    def __init__(self) -> None:
        self.lines = 0
        self.types: Counter[str] = Counter()
        self.values: Counter[str] = Counter()
        #: This has the values instead of ``values``, as long as all of them fit.
        self.ids = PackedIds()
        self.omitted_ids = 0
        #: The stored tallies that omit values. Each has its own error, so the broker merges them.
        self.partial: list[FieldTally] = []
        self.is_duplicate = True

    def add(self, found: ListedValues, is_exact: Booleans | None, *, with_values: bool) -> None:
        self.lines += int(np.count_nonzero(np.full(len(found.rows), found.counts_line)))
        type_codes = np.full(len(found.rows), found.type_codes)
        self.types.update(named_types(np.bincount(type_codes).tolist()))
        if with_values:
            texts = found.texts
            if is_exact is not None:
                labels, is_value = _event_labels(
                    found.name, texts, type_codes, is_exact[found.rows]
                )
                texts = list(compress(labels, is_value.tolist()))
            self._count(texts)

    def add_stored(self, stored: FieldTally, *, with_values: bool) -> None:
        self.lines += stored.lines
        for kind, count in stored.types.items():
            self.types[kind] += count
        if with_values and stored.omitted_lines_max:
            self.partial.append(stored)
        elif with_values:
            self._unpack_ids()
            add_counts(self.values, stored.texts, stored.counts)

    def add_computed(
        self, counts: Counter[str], types: Mapping[str, int], *, with_values: bool
    ) -> None:
        self.lines += counts.total()
        self.types.update(types)
        self.is_duplicate = False
        if with_values:
            self.values.update(counts)

    def _unpack_ids(self) -> None:
        if self.ids.count:
            self.values = self.ids.counts()
            self.ids = PackedIds()

    def _count(self, texts: list[str]) -> None:
        if self.values or not self.ids.add(texts):
            self._unpack_ids()
            self.values.update(texts)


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

    def add_rows(self, rows: SelectedRows) -> int:
        """Take the nearest of the rows that match, or all of them if tally blocks describe any."""
        stored = [] if self._derived or self._with_prefixes else rows.block.tallied(rows.rows)
        stored = list(filter(self._suffices, stored))
        if stored and rows.is_event is not None:
            stored = list(_with_exact_values(stored, rows.rows[rows.is_event]))
        if not stored:
            return super().add_rows(rows)
        is_left = np.ones(rows.block.row_count, bool)
        for tallied in stored:
            self._add_tallied(tallied)
            is_left[tallied.rows] = False
        rest = rows.take(is_left[rows.rows])
        if HANDFUL < len(rest) <= COPIED_LINES_MAX:  # Few other blocks will have a divided slice.
            rest = rest.beyond(self.add_portion(BlockPortion(rest)))
        while len(rest):
            rest = rest.beyond(super().add_rows(rest))
        return len(rows)

    def add_portion(self, portion: Portion) -> int:
        """Take all rows, and return their number."""
        lines = with_all_lines(portion.lines)
        self._add_lines(len(lines))
        names = spelled = set(self._asked.fields)
        listed = None
        if not names:
            listed = LineNames(lines, is_listable, with_prefixes=self._with_prefixes)
            self._unnamed_lines += int(listed.is_unnamed.sum())
            spelled = {*_ALWAYS_COUNTED, *listed.counts}
            listed.counts.update(listed.prefixed)
            names = self._chosen_names(listed.counts)
        with_values = self._asked.top > 0
        is_exact = lines.raw.is_event
        for name, counts in derived_values(
            lines, self._derived.values(), lambda: portion.resolved_keys, is_exact
        ).items():
            texts = [label.removeprefix(EXACT_MARK) for label in counts]
            codes = spelled_type_codes(texts).repeat(list(counts.values()))
            types = named_types(np.bincount(codes).tolist())
            self._tallies[name].add_computed(counts, types, with_values=with_values)
        own_names = names - {TOPIC, *self._derived}
        for found in listed_values(lines, own_names, listed, lambda: portion.keys, identities):
            tally = self._tallies[found.name]
            tally.add(found, is_exact, with_values=with_values)
            if tally.is_duplicate and found.name in spelled:
                is_original = self._asked.fields or np.any(found.is_original)
                tally.is_duplicate = not is_original
        self._check_limits()
        return len(lines)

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
        sizes = [len(tally.values) for tally in tallies.values()]
        sizes += [len(each.texts) for tally in tallies.values() for each in tally.partial]
        values_max = min(_SENT_PER_FIELD_MAX, self._values_max(sizes))
        for name, tally in tallies.items():
            field = result.fields.add(
                name=name, lines=tally.lines, types=tally.types, is_duplicate=tally.is_duplicate
            )
            if tally.values:
                field.distinct_values = tally.omitted_ids
                self._write_values(field, self._labels(tally.values), values_max)
            for stored in tally.partial:
                counts: dict[str, int] = {}
                add_counts(counts, stored.texts, stored.counts)
                field = result.fields.add(name=name, is_duplicate=tally.is_duplicate)
                field.distinct_values = stored.omitted_values
                self._write_values(field, self._labels(counts), values_max)
                field.dropped_value_lines = max(field.dropped_value_lines, stored.omitted_lines_max)

    def _values_max(self, sizes: list[int]) -> int:
        """Return the number of values that each field may send."""
        usual = values_per_field(sizes, _SENT_VALUES_MAX)
        wanted = kept_per_field(sizes, _SENT_VALUES_MAX, self._asked.top)
        if wanted == usual:
            return usual
        tallies = self._tallies.values()
        columns: list[Iterable[str]] = [tally.values for tally in tallies]
        columns += [each.texts for tally in tallies for each in tally.partial]
        longest_bytes = sum(sum(heapq.nlargest(wanted, map(_sent_bytes, each))) for each in columns)
        return max(usual, min(wanted, wanted * _SENT_BYTES_MAX // max(1, longest_bytes)))

    def _suffices(self, tallied: TalliedRows) -> bool:
        """True unless the request may need a name or a value that a tally block has left out."""
        asked = self._asked
        fields = {field.name: field for field in tallied.fields}
        names = set(asked.fields or fields) - {TOPIC}
        if not names <= fields.keys():
            return False
        needs_all_values = asked.fields or asked.value_contains or asked.top > TOP_MAX
        omits_values = any(fields[name].omitted_lines_max for name in names)
        return not (asked.top and needs_all_values and omits_values)

    def _add_tallied(self, tallied: TalliedRows) -> None:
        self._add_lines(len(tallied.rows))
        named = set(self._asked.fields)
        sizes = {field.name: sum(field.types.values()) for field in tallied.fields}
        names = named or self._chosen_names(sizes)
        for field in tallied.fields:
            if field.name in names:
                tally = self._tallies[field.name]
                tally.add_stored(field, with_values=self._asked.top > 0)
                tally.is_duplicate &= field.is_duplicate and not named
        self._check_limits()

    def _add_lines(self, count: int) -> None:
        self._total_lines += count
        if not self._asked.fields or TOPIC in self._asked.fields:
            self._tallies[TOPIC].add_computed(
                Counter({self._topic: count}), {"string": count}, with_values=self._asked.top > 0
            )

    def _check_limits(self) -> None:
        tallies = self._tallies.values()
        counted = sum(len(tally.values) + tally.ids.count for tally in tallies)
        partial = sum(len(each.texts) + 1 for tally in tallies for each in tally.partial)
        self.is_full |= counted > _COUNTED_VALUES_MAX or partial > _PARTIAL_VALUES_MAX

    def _chosen_names(self, value_counts: dict[str, int]) -> set[str]:
        """Return the names to count in some rows. If there are too many, some are dropped first,
        and the scan stops. No name can join after that, because its figures must be exact."""
        names = value_counts.keys() - _ALWAYS_COUNTED
        if self._dropped_field_lines:
            late = names - self._tallies.keys()
            self._dropped_field_lines += max(map(value_counts.__getitem__, late), default=0)
            names -= late
        elif len(names | self._tallies.keys()) > _COUNTED_FIELDS_MAX:
            counts = Counter(value_counts)
            counts.update({name: tally.types.total() for name, tally in self._tallies.items()})
            for name in _ALWAYS_COUNTED:
                del counts[name]
            self.is_full = True
            names.difference_update(self._drop_surplus(counts))
        return names.union(_ALWAYS_COUNTED)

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

    def _labels(self, counts: dict[str, int]) -> dict[str, int]:
        """Return the count for each spelling of the wanted values."""
        part = fold(self._asked.value_contains)
        if part:
            counts = {text: count for text, count in counts.items() if part in fold(unmarked(text))}
        if max(map(len, counts), default=0) > ABBREVIATION_LENGTH or not "".join(counts).isascii():
            counts = _regrouped(counts, labels_for(list(counts)))
        return counts

    def _write_values(self, field: pb.ScannedField, labels: dict[str, int], limit: int) -> None:
        """``field.distinct_values`` has the number of values that ``labels`` omits."""
        totals, variants = _by_value(labels)
        field.distinct_values += len(totals)
        if len(totals) <= limit and not variants:
            field.spellings.extend(totals)
            field.counts.extend(totals.values())
            return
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


def _sent_bytes(value: str) -> int:
    """Return an upper bound for the size of a value's label."""
    return min(len(value), ABBREVIATION_LENGTH) * (1 if value.isascii() else 4)


def _with_exact_values(stored: Iterable[TalliedRows], events: Integers) -> Iterator[TalliedRows]:
    """Mark the values of events. A tally of both events and log lines is omitted, because it does
    not say which of them have a value."""
    for tallied in stored:
        is_event = np.isin(tallied.rows, events)
        if is_event.all():
            yield tallied._replace(fields=list(map(_of_events, tallied.fields)))
        elif not is_event.any():
            yield tallied


def _of_events(tally: FieldTally) -> FieldTally:
    is_event = np.ones(len(tally.texts), bool)
    labels, is_value = _event_labels(tally.name, tally.texts, tally.type_codes, is_event)
    return tally._replace(
        texts=list(compress(labels, is_value)),
        counts=list(compress(tally.counts, is_value)),
        type_codes=tally.type_codes[is_value],
    )


def _event_labels(
    name: str, texts: list[str], type_codes: Integers, is_event: Booleans
) -> tuple[list[str], Booleans]:
    """Return a label for each text, and which of them are values. An event's null is not."""
    # A key is a text, even if it is listed with the type that it spells.
    is_number = are_numbers(type_codes) & (name != KEY)
    labels = _marked(texts, is_event & ~is_number)
    if "-0.0" in "".join(texts):
        for index in np.flatnonzero(is_event & is_number).tolist():
            labels[index] = without_zero_sign(labels[index])
    return labels, ~(is_event & are_nulls(type_codes))


def _marked(texts: list[str], is_exact: Booleans) -> list[str]:
    """Replace some texts with the results of ``exact``."""
    labels = list(texts)
    if is_exact.any():
        is_unusual = booleans_of(map(ne, texts, group_texts(texts)))
        if EXACT_MARK in "".join(texts):
            is_unusual[:] = True
        for index in np.flatnonzero(is_exact & is_unusual).tolist():
            labels[index] = exact(texts[index])
    return labels


def _regrouped(counts: dict[str, int], keys: Iterable[str]) -> dict[str, int]:
    codes, distinct = numbered(keys, len(counts))
    sums = np.bincount(codes, list(counts.values()), len(distinct)).astype(np.int64)
    return dict(zip(distinct, sums.tolist(), strict=True))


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
