"""Reads the records of a scan from a sealed segment.

The manifest's offsets and times, the summaries and the text index rule out whole row groups. The
summaries may also count a row group, or list its streams. The vocabularies of the others rule out
zones, and each row group that has a zone left becomes a block.

A row group with unreadable records always becomes a block, so that the scan can count them. So does
one whose index does not describe its lines.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial, reduce
from itertools import groupby
from operator import and_

import numpy as np

from millstream_server.logs.derived_fields.derived_cells import stored_sources
from millstream_server.sealing.index.places import ALL_PLACES, ENVELOPES, zones_of
from millstream_server.search.logql.columns.stored_labels import rows_needing_lines
from millstream_server.search.scan.batches.pieces import steps_in_pieces
from millstream_server.search.scan.block_cache import BlockCache
from millstream_server.search.scan.compiled import compiled
from millstream_server.search.scan.counting.columns import counted_fields, needs_occurrences
from millstream_server.search.scan.counting.counter import GroupCounts
from millstream_server.search.scan.messages import ScanFilter
from millstream_server.search.scan.record_block import fields_named_by, within
from millstream_server.search.scan.sealed.block import SealedBlock, is_in_offsets, is_in_times
from millstream_server.search.scan.sealed.filter_literals import service_filters, text_lookup
from millstream_server.search.scan.sealed.segment import SearchedSegment
from millstream_server.search.scan.sealed.stale_block import StaleBlock
from millstream_server.search.scan.sealed.summary_counts import SummaryCounter
from millstream_server.search.scan.source import Selection, SourceStep
from millstream_server.search.scan.unreadable_rows import needs_decoded_keys
from millstream_server.search.terms.operators import AllOf
from millstream_server.search.terms.term import Term
from millstream_server.storage.model.periods import bounds_within

# Each read has a fixed cost, so the field columns of several row groups are read together.
_GROUPS_PER_READ = 8
# A scan cannot stop while it lists streams, so this limit keeps each step short.
_LISTED_GROUPS_PER_STEP = 64
# If a filter leaves at most so many row groups, and rules out most others, they are cached. The
# console asks for the hits, the histogram and the fields of one trace ID at the same time.
_KEPT_GROUPS_MAX = 6
_GROUPS_PER_KEPT_GROUP = 8


class SealedRecordSource:
    """A ``RecordSource`` whose parts are the row groups that overlap a chunk and a time range. A
    part also covers the offsets up to the next part. There may be no parts."""

    def __init__(
        self,
        segment: SearchedSegment,
        topic: str,
        offsets: range,
        times_ms: range,
        cache: BlockCache,
    ) -> None:
        self._segment = segment
        self.schemas = segment.schemas.schemas
        self._topic = topic
        self._offsets = offsets
        self._times_ms = times_ms
        self._cache = cache
        numbers = list(segment.groups_in(offsets.start, offsets.stop))
        #: The row group of each part.
        self.numbers = self._overlapping(numbers, offsets, times_ms)
        self._groups = [segment.groups[number] for number in self.numbers]
        inner = [group.first_offset for group in self._groups[1:]]
        self._borders = [offsets.start, *inner, offsets.stop]
        self.part_count = len(self._groups)
        self._current: SealedBlock | None = None
        # The doubtful row groups that the filter of the current pass need not examine.
        self._unaffected: frozenset[int] = frozenset()
        # Those of all passes so far, and filters for the services that the search may name.
        self._spared: set[int] = set()
        self._services: list[ScanFilter] = []
        # The zones that the filter of the current pass may match, as a bit mask for each row group.
        self._places: dict[int, int] = {}
        # True if that filter has left only a few row groups.
        self._is_selective = False
        # If some row groups have lines that must be parsed, the next ones probably do too.
        self._joins_groups = False

    def offsets(self, parts: range) -> range:
        """Return the offsets of some parts."""
        return range(self._borders[parts.start], self._borders[parts.stop])

    def size_bytes(self, parts: range, offsets: range | None = None) -> int:
        """Return the uncompressed size of some row groups."""
        return sum(self._groups[part].size_bytes for part in parts)

    def steps(self, selection: Selection) -> Iterator[SourceStep]:
        """Yield the row groups that the index does not rule out."""
        numbers = self._possible(selection)
        if unaffected := self._segment.unaffected(selection.filter):
            self._spared |= unaffected
            self._services = service_filters(selection.filter)
        for needs_examination, members in groupby(numbers, self._segment.schemas.needs_examination):
            run = list(members)
            if needs_examination:
                yield from self._examined(run, selection)
            else:
                yield from self._steps_for(run, selection)

    def _examined(self, numbers: list[int], selection: Selection) -> Iterator[SourceStep]:
        """Examine a few row groups at a time, so that the scan can stop in between."""
        for start in range(0, len(numbers), _GROUPS_PER_READ):
            run = numbers[start : start + _GROUPS_PER_READ]
            self._segment.schemas.examine(run)
            if needed := self._needed(run, selection):
                yield from self._steps_for(needed, selection)
            else:
                yield self._step(run)

    def _steps_for(self, numbers: list[int], selection: Selection) -> Iterator[SourceStep]:
        schemas = self._segment.schemas
        needs_keys = needs_decoded_keys(selection.filter)
        for needs_block, members in groupby(
            numbers, partial(self._needs_block, needs_keys=needs_keys)
        ):
            if not needs_block:
                yield from self._indexed_steps(list(members), selection)
                continue
            for number in members:
                block = self._block([number])
                if isinstance(block, StaleBlock) and not block.fits():
                    whole = self._step([number])
                    yield from steps_in_pieces(whole, block.stored_rows(), self.schemas, selection)
                elif schemas.is_unindexed(number) or self._with_words(
                    self._segment.may_match(selection.filter, [number]), selection
                ):
                    yield self._step([number], block)
                else:
                    no_rows = np.zeros(block.row_count, bool)
                    yield self._step([number], block)._replace(candidates=no_rows)

    def _needs_block(self, number: int, *, needs_keys: bool) -> bool:
        schemas = self._segment.schemas
        return schemas.is_unindexed(number) or schemas.has_unreadable(number, needs_keys=needs_keys)

    def _indexed_steps(self, numbers: list[int], selection: Selection) -> Iterator[SourceStep]:
        if selection.stream_sink is not None:
            for start in range(0, len(numbers), _LISTED_GROUPS_PER_STEP):
                step = numbers[start : start + _LISTED_GROUPS_PER_STEP]
                for _, run in groupby(step, self._is_whole):
                    yield from self._listed(list(run), selection)
        elif selection.counting is not None:
            yield from self._counted(numbers, selection)
        elif selection.json_labels:
            self._joins_groups = True
            numbers = self._with_words(numbers, selection)
            yield from self._joined(numbers, partial(_read_json_labels, selection=selection))
        else:
            for number in self._with_words(numbers, selection):
                yield self._step([number], self._block([number]))

    def bound_ms(
        self, parts: range, offsets: range, *, backwards: bool, is_late: Callable[[], bool]
    ) -> int | None:
        """Return the first timestamp of some row groups, without their periods that are outside of
        the time range."""
        times_ms: list[int] = []
        for part in parts:
            group = self._groups[part]
            if is_in_offsets(group, offsets):
                times_ms += bounds_within(group.periods_ms, self._times_ms) or ()
            elif group.first_offset < offsets.stop and offsets.start < group.next_offset:
                block = self._block([self.numbers[part]])
                sort_ms = block.sort_ms[within(block.offsets, offsets)]
                if len(sort_ms):
                    times_ms += int(sort_ms.min()), int(sort_ms.max())
        return (max if backwards else min)(times_ms, default=None)

    def begins_after(self, time_ms: int, offsets: range) -> bool:
        """True if the first row group has only later rows at these offsets."""
        first_ms = self.bound_ms(range(1), offsets, backwards=False, is_late=lambda: False)
        return first_ms is not None and first_ms >= time_ms

    def has_known_match(self, selection: Selection) -> bool:
        """True if the field columns show that a selected row matches."""
        term = compiled(selection.filter).term
        fields = fields_named_by(term)
        if term is None or not self._segment.columns_for(stored_sources(fields)):
            return False
        # The rows of the searched service may prove a match without examining doubtful row groups.
        for service in filter(self._segment.unaffected, self._services):
            service_term = compiled(service).term
            assert service_term is not None
            both = AllOf([service_term, term])
            if self._has_certain_row(both, selection._replace(filter=service)):
                return True
        return self._has_certain_row(term, selection)

    def _has_certain_row(self, term: Term, selection: Selection) -> bool:
        """The term must imply the selection's filter. A probe is not worth examining a doubtful row
        group that the search itself has spared."""
        fields = fields_named_by(term)
        for number in self._possible(selection):
            if number in self._spared and number not in self._unaffected:
                continue
            if self._segment.schemas.is_unindexed(number):
                continue
            block = self._block([number])
            certain = term.decide(block.stored_fields(fields)).certain
            if (
                certain.any()
                and certain[block.rows_in(selection.offsets, selection.times_ms)].any()
            ):
                return True
        return False

    def _overlapping(self, numbers: list[int], offsets: range, times_ms: range) -> list[int]:
        overlapping = []
        for number in numbers:
            group = self._segment.groups[number]
            has_offsets = group.first_offset < offsets.stop and group.next_offset > offsets.start
            if has_offsets and bounds_within(group.periods_ms, times_ms):
                overlapping.append(number)
        return overlapping

    def _possible(self, selection: Selection) -> list[int]:
        """Begin a pass over the row groups that may match, and return them in its order."""
        numbers = self._overlapping(self.numbers, selection.offsets, selection.times_ms)
        kept_max = min(_KEPT_GROUPS_MAX, len(numbers) // _GROUPS_PER_KEPT_GROUP)
        numbers = self._needed(numbers, selection)
        unaffected = self._segment.unaffected(selection.filter) if numbers else frozenset()
        if unaffected != self._unaffected:
            self._unaffected = unaffected
            self._current = None
        self._is_selective = len(numbers) <= kept_max
        numbers = numbers[:: -1 if selection.backwards else 1]
        self._places = {}
        self._segment.read_ahead.expect(numbers)
        return numbers

    def _needed(self, numbers: list[int], selection: Selection) -> list[int]:
        """Return the row groups that may match, or that have unreadable records."""
        found = set(self._segment.may_match(selection.filter, numbers))
        needs_keys = needs_decoded_keys(selection.filter)
        has_unreadable = partial(self._segment.schemas.has_unreadable, needs_keys=needs_keys)
        return [number for number in numbers if number in found or has_unreadable(number)]

    def _with_words(self, numbers: list[int], selection: Selection) -> list[int]:
        """Return those of some possible row groups in which the vocabulary leaves a zone."""
        lookup = text_lookup(selection.filter, selection.filter.parsers)
        remaining = []
        pages = {}
        for number, of_sets in zip(numbers, self._segment.places(lookup, numbers), strict=True):
            # A text in the keys or headers may belong to a row of any zone.
            places = reduce(and_, (own for own in of_sets if not own & ENVELOPES), ALL_PLACES)
            if places:
                remaining.append(number)
            if places not in (0, ALL_PLACES):
                self._places[number] = places
                group = self._segment.groups[number]
                if group.pages:
                    pages[number] = zones_of(group).pages_of(places)
        self._segment.read_ahead.expect(remaining, pages)
        return remaining

    def _is_whole(self, number: int) -> bool:
        group = self._segment.groups[number]
        return is_in_offsets(group, self._offsets) and is_in_times(group, self._times_ms)

    def _block(self, numbers: list[int]) -> SealedBlock:
        if self._current is None or self._current.numbers != numbers:
            is_stale = len(numbers) == 1 and self._segment.schemas.is_stale(numbers[0])
            self._current = (StaleBlock if is_stale else SealedBlock)(
                self._segment, numbers, self._topic, self._cache, self._unaffected
            )
            # A search of a short time range is usually followed by others of the same range.
            is_reused = is_stale or self._is_selective or not self._is_whole(numbers[0])
            if len(numbers) == 1 and is_reused:
                self._current.keep()
        return self._current

    def _step(
        self,
        numbers: Sequence[int],
        block: SealedBlock | None = None,
        counts: GroupCounts | None = None,
    ) -> SourceStep:
        parts = range(self.numbers.index(min(numbers)), self.numbers.index(max(numbers)) + 1)
        step = SourceStep(self.offsets(parts), self.size_bytes(parts), block, counts)
        if block is None or self._places.keys().isdisjoint(numbers):
            return step
        places = [self._places.get(number, ALL_PLACES) for number in block.numbers]
        return step._replace(candidates=block.rows_in_zones(places))

    def _counted(self, numbers: list[int], selection: Selection) -> Iterator[SourceStep]:
        """Count row groups by their summaries. Join the others while their columns suffice."""
        self._joins_groups = True
        columns_suffice = partial(self._read_counted_fields, selection=selection)
        for run, counts in SummaryCounter(self._segment, selection).runs(numbers):
            if counts is None:
                yield from self._joined(self._with_words(run, selection), columns_suffice)
            else:
                yield self._step(run, counts=counts)

    def _joined(
        self, run: Sequence[int], columns_suffice: Callable[[SealedBlock], bool]
    ) -> Iterator[SourceStep]:
        """Yield several row groups as one block, until the first that needs its lines."""
        for start in range(0, len(run), _GROUPS_PER_READ):
            joined = run[start : start + _GROUPS_PER_READ]
            if self._joins_groups:
                block = self._block(sorted(joined))
                self._joins_groups = columns_suffice(block)
            if self._joins_groups:
                yield self._step(joined, block)._replace(needs_no_lines=True)
                continue
            for number in joined:
                block = self._block([number])
                yield self._step([number], block)._replace(needs_no_lines=columns_suffice(block))

    def _read_counted_fields(self, block: SealedBlock, selection: Selection) -> bool:
        """Read the fields of a filter and its count at once. Returns True if they decide and group
        all rows."""
        assert selection.counting is not None
        term = compiled(selection.filter).term
        filtered = fields_named_by(term)
        names, as_numbers = counted_fields(selection.counting)
        table = block.stored_fields({*filtered, *names}, as_numbers.difference(filtered))
        is_regular = np.ones(block.row_count, bool)
        for name in names:
            is_regular &= ~needs_occurrences(name, table.cells(name), as_numbers)
        if term is None:
            return bool(is_regular.all())
        certain, possible = block.verdict(term)
        return not (possible & ~(certain & is_regular)).any()

    def _listed(self, run: list[int], selection: Selection) -> Iterator[SourceStep]:
        """List the streams of some row groups. A whole row group needs only its summary. Blocks
        serve the borders of a time range, and files without stream summaries."""
        if self._is_whole(run[0]) and self._list_summaries(run, selection):
            yield self._step(run)
        elif len(run) == 1:
            yield self._step(run, self._block(run))
        else:
            yield from self._listed(run[: len(run) // 2], selection)
            yield from self._listed(run[len(run) // 2 :], selection)

    def _list_summaries(self, run: list[int], selection: Selection) -> bool:
        assert selection.stream_sink is not None
        summaries = self._segment.stream_summaries()
        if summaries is None:
            return False
        streams, unknown = summaries.of(run)
        return not unknown and selection.stream_sink(streams)


def _read_json_labels(block: SealedBlock, selection: Selection) -> bool:
    """Read the labels of a selector and of ``| json`` at once. Returns True if they are known for
    all rows that may match."""
    term = compiled(selection.filter).term
    assert term is not None
    return not rows_needing_lines(term, selection.json_labels, block.stored_fields).any()
