"""Observes the loops that a poll's list cannot see: over the consumer, and over a copy of the list.

This module does no I/O.
"""

import gc
from collections.abc import Iterable, Iterator
from itertools import chain, compress, tee
from typing import Any

from millstream._client.transaction_input import Activity
from millstream._fetch.records import ConsumerRecord

_COLLECTIONS: tuple[Iterable[Any], ...] = ([], (), reversed([]), {}.values(), {}.items())
_ITERATOR_TYPE_IDS = frozenset(id(type(iter(collection))) for collection in _COLLECTIONS)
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
    """Detects a transaction inside a loop over a copy of a poll, such as ``sorted(records)``.

    Such a program makes the same calls as a correct program until its first commit. The only
    evidence is the loop's iterator, and finding it takes a pass over all objects. A program keeps
    its structure, so only the first polls are checked, and later ones at doubling intervals.
    """

    def __init__(self) -> None:
        self._polls = 0
        self._has_found = False

    def is_looping_over(self, items: Iterable[object]) -> bool:
        """True if a running loop has yet to reach one of these items."""
        self._polls += 1
        if not (self._has_found or self._polls <= _FIRST_CHECKS or self._polls.bit_count() == 1):
            return False
        identities = set(map(id, items))
        is_looping = any(_leads_to(value, identities) for value in _next_values())
        self._has_found |= is_looping
        return is_looping


def _next_values() -> Iterator[object]:
    """Yield the next value of every iterator over a built-in collection, without advancing it."""
    # No Python code runs while the list of all objects exists. Another thread would fail to finish
    # a tuple that the list refers to.
    objects, same = tee(chain.from_iterable(map(gc.get_objects, [None])))
    are_iterators = map(_ITERATOR_TYPE_IDS.__contains__, map(id, map(type, same)))
    for iterator in list(compress(objects, are_iterators)):
        try:
            _, (collection,), *state = iterator.__reduce__()
        except RuntimeError:  # Its dictionary has changed, so the loop cannot continue.
            continue
        index = state[0] if state else 0
        if type(collection) in (list, tuple):
            yield from collection[index : index + 1]


def _leads_to(value: Any, identities: set[int], depth: int = 2) -> bool:
    """True for an item itself, and for a pair or a group that contains an item."""
    if id(value) in identities:
        return True
    parts = value[:4] if depth and type(value) in (list, tuple) else ()
    return any(_leads_to(part, identities, depth - 1) for part in parts)
