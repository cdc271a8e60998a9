"""Observes the loops that a poll's list cannot see: over a copy, and over the consumer."""

import gc
import sys
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import chain, compress
from typing import Any

from millstream._client.transaction_input import Activity
from millstream._consumer.virtual_loops import VirtualLoops
from millstream._fetch.records import ConsumerRecord

_COLLECTIONS: tuple[Iterable[Any], ...] = ([], (), reversed([]), {}.values(), {}.items())
_ITERATOR_TYPE_IDS = frozenset(id(type(iter(collection))) for collection in _COLLECTIONS)
_YOUNG_GENERATIONS = (0, 1)
# A pair or a group of records shows its kind in its first elements.
_FIRST_ELEMENTS = slice(4)
_FIRST_CHECKS = 8


class ConsumerLoop:
    """One ``for record in consumer``. Its times are values of ``Activity.steps``."""

    def __init__(self, activity: Activity) -> None:
        self._activity = activity
        self.began_at = self._advanced_at = activity.steps
        self._count = 0
        # The last record, until the application polls, seeks or sends offsets.
        self.current: ConsumerRecord | None = None

    def watch(self, records: Iterator[ConsumerRecord]) -> Iterator[ConsumerRecord]:
        """Yield the records, and note when the application receives each."""
        for record in records:
            self._count += 1
            self.current, self._advanced_at = record, self._activity.steps
            yield record

    @property
    def has_worked(self) -> bool:
        """True if the application has sent output or begun a transaction for an earlier record."""
        return self._advanced_at > self.began_at

    def take_unprocessed(self) -> list[ConsumerRecord]:
        """Return the record at which the loop was left, unless output has followed that record."""
        record, self.current = self.current, None
        only_collects = self._count > 1 and not self.has_worked
        if record is None or only_collects or self._activity.steps > self._advanced_at:
            return []
        return [record]


class CopyLoopDetector:
    """Detects a commit before the end of a loop over a copy of a poll, such as ``sorted(records)``.

    Such a program makes the same calls as a correct program until its first commit. The
    evidence is the loop's iterator. At a poll's first output, that is normally a young object, and
    cheap to find. Otherwise, finding it takes a pass over all objects. A program keeps its
    structure, so only the first polls get that pass, and later ones at doubling intervals.

    A loop over a list has no iterator in Python 3.15, so ``VirtualLoops`` stands in for it.
    """

    def __init__(self) -> None:
        self._polls = 0
        self._has_found = False
        self._held: list[Iterator[object]] = []
        self._held_count: int | None = None
        self._virtual = VirtualLoops() if sys.version_info >= (3, 15) else None

    def note_poll(self) -> None:
        """Note that a poll is returning items."""
        if self._virtual is not None:
            self._virtual.note_poll()

    def note_block(self, items: Callable[[], Iterable[object]]) -> None:
        """Note that the caller begins a transaction, perhaps within a loop over these items."""
        if self._virtual is not None:
            identities = set(map(id, items()))
            self._virtual.note_block(partial(_count, identities=identities), len(identities))

    def hold_running(self, items: Iterable[object]) -> None:
        """Keep the iterators of the loops over these items, which a ``break`` would discard."""
        identities = set(map(id, items))
        if not identities:
            return
        # If fewer loops are young than the previous poll had, a collection may have aged some.
        for generations in (_YOUNG_GENERATIONS, [None]):
            self._held = [loop for loop in _iterators(generations) if _is_before(loop, identities)]
            if self._held_count is not None and len(self._held) >= self._held_count:
                break
        self._held_count = len(self._held)
        if self._virtual is not None:
            self._virtual.note_output(partial(_count, identities=identities), len(identities))

    def release(self) -> None:
        """Forget the held loops, which keep the application's objects alive."""
        self._held = []
        if self._virtual is not None:
            self._virtual.release()

    def is_looping_over(self, items: Iterable[object]) -> bool:
        """True if a loop has yet to reach one of these items, or was left before it."""
        identities = set(map(id, items))
        is_looping = self._was_left(identities) or self._is_running(identities)
        self.release()
        return is_looping

    def _is_running(self, identities: set[int]) -> bool:
        self._held = []  # The search would find these iterators.
        self._polls += 1
        if not (self._has_found or self._polls <= _FIRST_CHECKS or self._polls.bit_count() == 1):
            return False
        is_running = any(_is_before(iterator, identities) for iterator in _iterators([None]))
        if not is_running and self._virtual is not None:
            count = partial(_count, identities=identities)
            is_running = self._virtual.is_unfinished_around_block(count)
        self._has_found |= is_running
        return is_running

    def _was_left(self, identities: set[int]) -> bool:
        # An inner loop may be left early, as long as another loop reaches its end.
        are_unfinished = all(_is_before(iterator, identities) for iterator in self._held)
        if self._virtual is None or not are_unfinished:
            return are_unfinished and bool(self._held)
        return self._virtual.is_unfinished_in_block(has_unfinished_iterator=bool(self._held))


def _iterators(generations: Iterable[int | None]) -> list[Any]:
    """Return the iterators over built-in collections in some of the collector's generations."""
    # The three steps are lazy, so that no Python code runs while the list has the objects. Another
    # thread would fail to finish a tuple that the list refers to.
    objects: list[Any] = []
    fill = map(objects.extend, map(gc.get_objects, generations))
    select = compress(objects, map(_ITERATOR_TYPE_IDS.__contains__, map(id, map(type, objects))))
    clear = map(list.clear, [objects])
    return list(filter(None, chain(fill, select, clear)))


def _is_before(iterator: Any, identities: set[int]) -> bool:
    """True if an iterator's next value leads to an item. The iterator is not advanced."""
    try:
        _, (collection,), *state = iterator.__reduce__()
    except RuntimeError:  # Its dictionary has changed, so the loop cannot continue.
        return False
    index = state[0] if state else 0
    following = collection[index : index + 1] if type(collection) in (list, tuple) else ()
    return any(_leads_to(value, identities) for value in following)


def _leads_to(value: Any, identities: set[int], depth: int = 2) -> bool:
    """True for an item itself, and for a pair or a group that contains an item."""
    if id(value) in identities:
        return True
    parts = value[_FIRST_ELEMENTS] if depth and type(value) in (list, tuple) else ()
    return any(_leads_to(part, identities, depth - 1) for part in parts)


def _count(value: Any, identities: set[int], depth: int = 2) -> int:
    """Return 1 for an item, and the number of items for a pair or a group."""
    if not _leads_to(value, identities, depth):
        return 0
    if id(value) in identities:
        return 1
    return sum(_count(part, identities, depth - 1) for part in value)
