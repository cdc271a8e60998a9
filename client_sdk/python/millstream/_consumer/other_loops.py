"""Observes the loops that a poll's list cannot see: over a copy, and over the consumer."""

import gc
import sys
from collections.abc import Iterable, Iterator, Sequence, Set
from functools import partial
from itertools import chain, compress
from typing import Any

from millstream._client.transaction_input import Activity
from millstream._consumer.costly_check import CostlyCheck
from millstream._consumer.virtual_loops import (
    RunningLoop,
    VirtualLoop,
    enclosing_loops,
    ended_among,
    loops_over,
)
from millstream._fetch.records import ConsumerRecord

_COLLECTIONS: tuple[Iterable[Any], ...] = ([], (), reversed([]), {}.values(), {}.items())
_ITERATOR_TYPE_IDS = frozenset(id(type(iter(collection))) for collection in _COLLECTIONS)
_YOUNG_GENERATIONS = (0, 1)
# A pair or a group of records shows its kind in its first elements.
_FIRST_ELEMENTS = slice(4)
_HAS_VIRTUAL_LOOPS = sys.version_info >= (3, 15)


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

    Such a program makes the same calls as a correct program until its first commit. The only
    evidence is the loop's iterator. At a poll's first output, that is normally a young object, and
    cheap to find. Otherwise, finding it takes a pass over all objects. A loop over a list has no
    iterator in Python 3.15, so ``virtual_loops`` stands in for it.
    """

    def __init__(self) -> None:
        self._check = CostlyCheck()
        self._held: list[Iterator[object] | VirtualLoop] = []
        self._held_count: int | None = None
        self._enclosing: list[RunningLoop] = []

    def hold_running(self, items: Iterable[object]) -> None:
        """Keep the iterators of the loops over these items, which a ``break`` would discard."""
        self.release()
        identities = set(map(id, items))
        if not identities:
            return
        # If fewer loops are young than the previous poll had, a collection may have aged some.
        for generations in (_YOUNG_GENERATIONS, [None]):
            self._held = [loop for loop in _iterators(generations) if _is_before(loop, identities)]
            if self._held_count is not None and len(self._held) >= self._held_count:
                break
        self._held_count = len(self._held)
        self._held += _virtual_loops(identities)
        if _HAS_VIRTUAL_LOOPS and self._held:
            self._enclosing = enclosing_loops()

    def release(self) -> None:
        """Forget the held loops, which keep the application's objects alive."""
        self._held, self._enclosing = [], []

    def is_looping_over(self, items: Iterable[object]) -> bool:
        """True if a loop has yet to reach one of these items, or was left before it."""
        identities = set(map(id, items))
        # An inner loop may be left early, as long as another loop reaches its end.
        are_unfinished = bool(self._held) and all(_is_before(one, identities) for one in self._held)
        was_left = are_unfinished and not self._may_miss_outer_loop()
        self.release()
        if was_left:
            return True
        if not self._check.should_run():
            return False
        loops = chain(_iterators([None]), _virtual_loops(identities))
        is_looping = any(_is_before(loop, identities) for loop in loops)
        self._check.has_found |= is_looping
        return is_looping

    def _may_miss_outer_loop(self) -> bool:
        """True if a loop that was not held may have done the work, around the held loops."""
        ended = ended_among(self._enclosing)
        virtual = [held.loop for held in self._held if isinstance(held, VirtualLoop)]
        # An iterator does not show its loop, so only the numbers can be compared.
        return len(ended) > len(self._held) and ended[0] not in virtual


def _iterators(generations: Iterable[int | None]) -> tuple[Any, ...]:
    """Return the iterators over built-in collections in some of the collector's generations."""
    return _objects(_ITERATOR_TYPE_IDS, generations)


def _virtual_loops(identities: set[int]) -> list[VirtualLoop]:
    """Return the loops without an iterator that have yet to reach one of the items."""
    if not _HAS_VIRTUAL_LOOPS:
        return []
    leads_to_item = partial(_leads_to, identities=identities)

    def lists_in(generations: Iterable[int | None]) -> list[list[Any]]:
        lists = _objects({id(list)}, generations)
        return [one for one in lists if any(map(leads_to_item, one[_FIRST_ELEMENTS]))]

    searches = [partial(lists_in, _YOUNG_GENERATIONS), partial(lists_in, [None])]
    loops = loops_over(leads_to_item, searches)
    return [loop for loop in loops if _is_before(loop, identities)]


def _objects(type_ids: Set[int], generations: Iterable[int | None]) -> tuple[Any, ...]:
    """Return the objects of some types, except for empty collections."""
    # The three steps are lazy, so that no Python code runs while the list has the objects. Another
    # thread would fail to finish a tuple that the list refers to.
    objects: list[Any] = []
    fill = map(objects.extend, map(gc.get_objects, generations))
    select = compress(objects, map(type_ids.__contains__, map(id, map(type, objects))))
    clear = map(list.clear, [objects])
    # The outer steps yield None. Unlike a list, the tuple cannot be among the objects.
    return tuple(filter(None, chain(fill, select, clear)))


def _is_before(loop: Any, identities: set[int]) -> bool:
    """True if the next value of an iterator or a virtual loop leads to an item."""
    following = loop.following() if isinstance(loop, VirtualLoop) else _following(loop)
    return any(_leads_to(value, identities) for value in following)


def _following(iterator: Any) -> Sequence[Any]:
    """Return an iterator's next value, if it has one. The iterator is not advanced."""
    try:
        _, (collection,), *state = iterator.__reduce__()
    except RuntimeError:  # Its dictionary has changed, so the loop cannot continue.
        return ()
    index = state[0] if state else 0
    return collection[index : index + 1] if type(collection) in (list, tuple) else ()


def _leads_to(value: Any, identities: set[int], depth: int = 2) -> bool:
    """True for an item itself, and for a pair or a group that contains an item."""
    if id(value) in identities:
        return True
    parts = value[_FIRST_ELEMENTS] if depth and type(value) in (list, tuple) else ()
    return any(_leads_to(part, identities, depth - 1) for part in parts)
