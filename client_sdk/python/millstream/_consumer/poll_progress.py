"""Observes how far the application has worked through the lists that a poll has returned.

A transaction must not commit the offsets of records that the application still holds. The lists
therefore note each loop over them. A loop that is still running, or was left early, has not
processed the records that it has not reached. It has processed its current record if the
application has sent output or begun a transaction since it received that record.

A poll counts as processed if the application has not looked at it, or has copied it;
``other_loops`` checks the loops over such a copy. This module does no I/O.
"""

import sys
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from operator import is_
from typing import Any, SupportsIndex

from millstream._client.offsets import TopicPartition
from millstream._client.transaction_input import Activity
from millstream._fetch.records import ConsumerBatch, ConsumerRecord

Item = ConsumerRecord | ConsumerBatch


class UnclearProgressError(Exception):
    """No offset is known to separate the processed records from the others."""


@dataclass(slots=True)
class _RecordIteration:
    """One iteration over a list or a slice. Its times are values of ``Activity.steps``."""

    items: Sequence[Item]
    began_at: int
    # The number of items that the application has received, and when it received the last one.
    count: int = 0
    advanced_at: int = 0
    ended_at: int | None = None
    is_complete: bool = False
    # True for a generator expression, which ``any`` or ``next`` may abandon with a final result.
    is_expression: bool = False

    def until(self, now: int) -> int:
        return now if self.ended_at is None else self.ended_at

    def has_worked(self, now: int) -> bool:
        return self.until(now) > self.began_at


class _Usage:
    """The application's use of one list, and of the slices of that list."""

    def __init__(self, items: Iterable[Item]) -> None:
        self.items = tuple(items)
        self.loops: list[_RecordIteration] = []
        # Whether single items were taken by index, and whether the last item was among them.
        self.is_indexed = self.is_indexed_to_end = False

    def unprocessed(self, activity: Activity) -> list[Item]:
        """Return the items that the application has not processed. Raises UnclearProgressError."""
        if not self.loops:
            return [] if self.is_indexed else list(self.items)
        now = activity.steps
        loops = self.loops
        if any(loop.has_worked(now) for loop in loops):
            # A loop after the last output only inspects the records.
            loops = [loop for loop in loops if loop.began_at < now]
        if all(loop.is_complete and len(loop.items) == len(self.items) for loop in loops):
            return []
        # By identity: True for a processed item, False for an unprocessed item, or None if unclear.
        verdicts: dict[int, bool | None] = {}
        covered: set[int] = set()
        for loop in loops:
            ids = list(map(id, loop.items))
            is_current_done = loop.until(now) > loop.advanced_at
            has_later_output = now > loop.until(now)
            is_search = loop.is_expression and has_later_output and not loop.has_worked(now)
            # ``zip`` and a size limit stop at the last item, before the list reports its end.
            has_collected_all = (
                loop.count == len(ids)
                and not loop.has_worked(now)
                and now > max(loop.until(now), activity.begun_at)
            )
            if loop.is_complete or is_search or has_collected_all:
                verdicts.update(dict.fromkeys(ids, True))
                covered.update(ids)
            elif not covered.issuperset(ids) or self._is_main_loop(loop, activity):
                # A loop without output may have failed, and lost the results that it had collected.
                count = loop.count if loop.has_worked(now) or loop.ended_at is None else 0
                verdicts.update((key, index < count) for index, key in enumerate(ids))
                if 0 < loop.count <= len(ids) and not is_current_done:
                    verdicts[ids[loop.count - 1]] = None if has_later_output else False
        if None in verdicts.values():
            raise UnclearProgressError("a loop over the records was left before output was sent")
        return self._rest(verdicts)

    def _is_main_loop(self, loop: _RecordIteration, activity: Activity) -> bool:
        """True if an incomplete loop does the work, although an earlier loop saw all records."""
        now = activity.steps
        if any(other.is_complete and other.has_worked(now) for other in self.loops):
            return False
        has_all_output = loop.began_at <= activity.begun_at and loop.until(now) == now
        in_block = [other for other in self.loops if other.began_at >= activity.begun_at]
        is_left_at_once = loop.count == 1 and not loop.is_expression and in_block == [loop]
        return has_all_output and (loop.has_worked(now) or is_left_at_once)

    def _rest(self, verdicts: dict[int, bool | None]) -> list[Item]:
        """Return the unprocessed items. A slice such as ``records[1:]`` skips the earlier items."""
        rest: list[Item] = []
        advanced: set[tuple[str, int]] = set()
        for item in reversed(self.items):
            verdict = verdicts.get(id(item), True if advanced else None)
            if verdict:
                advanced.add((item.topic, item.partition))
            elif (item.topic, item.partition) in advanced:
                raise UnclearProgressError("a part of the records was processed out of order")
            else:
                rest.append(item)
        return rest[::-1]


class PollProgress:
    """The lists of one poll."""

    def __init__(self, activity: Activity) -> None:
        self.activity = activity
        # True if the next poll may have to deliver some of the records again.
        self.is_interrupted = False
        # The identities of the items that are delivered again, and that loops therefore skip.
        self.withdrawn: set[int] = set()
        self._usages: list[_Usage] = []
        self._earlier_loop_count = activity.loop_count
        self._held: tuple[int, list[Item]] = -1, []

    def watch(self, items: list[Any]) -> list[Any]:
        """Return the list for the application."""
        self._usages.append(_Usage(items))
        return PolledList.of(items, self, self._usages[-1])

    @property
    def size(self) -> int:
        """The number of items."""
        return sum(len(usage.items) for usage in self._usages)

    def unprocessed(self) -> list[Item]:
        """Return the unprocessed items in order. Raises UnclearProgressError."""
        if not any(self._loops()):
            return []
        return [item for usage in self._usages for item in usage.unprocessed(self.activity)]

    def copied_items(self) -> list[Item]:
        """Return all items if the application may be processing several of them from a copy."""
        now = self.activity.steps
        if self.size == 1 or any(loop.has_worked(now) for loop in self._loops()):
            return []
        return [item for usage in self._usages for item in usage.items]

    def check_reading(self) -> None:
        """Raise UnclearProgressError if the application has only picked some items by index, or
        is still working on an earlier poll."""
        is_read = any(usage.loops or usage.is_indexed for usage in self._usages)
        if not is_read and self.activity.loop_count > self._earlier_loop_count:
            raise UnclearProgressError("an earlier poll was read instead of the last poll")
        unread = [usage for usage in self._usages if not (usage.loops or usage.is_indexed_to_end)]
        suspects = unread if any(self._loops()) else self._usages
        if unread and any(usage.is_indexed for usage in suspects):
            raise UnclearProgressError("only some of the records were read, by their index")

    def hold(self, rest: list[Item]) -> None:
        """Note that a transaction has left out these items."""
        self.is_interrupted = bool(rest)
        self._held = self.activity.steps, rest

    def abandoned(self) -> list[Item]:
        """Like ``unprocessed``, but ignore loops after the last transaction, which only report."""
        steps, rest = self._held
        has_only_begun = 0 < steps + 1 == self.activity.begun_at == self.activity.steps
        if steps == self.activity.steps or (has_only_begun and not any(self._running())):
            return rest
        rest = self.unprocessed()
        if rest and steps < 0 and not self.worked_on():
            raise UnclearProgressError("a loop over an earlier poll was left without any output")
        return rest

    def accept_current(self) -> None:
        """Count the current item of each running loop as processed."""
        for loop in self._running():
            loop.advanced_at = -1

    def worked_on(self) -> set[TopicPartition]:
        """Return the partitions of the items that a loop with output has reached."""
        loops = (loop for loop in self._loops() if loop.has_worked(self.activity.steps))
        return {partition_of(item) for loop in loops for item in loop.items[: loop.count]}

    def current(self) -> Item | None:
        """Return the item at which the most recent loop is or was left, if that is incomplete."""
        loops = [loop for loop in self._loops() if not loop.is_complete]
        loop = max(reversed(loops), key=lambda loop: loop.until(sys.maxsize), default=None)
        return loop.items[loop.count - 1] if loop and 0 < loop.count <= len(loop.items) else None

    def has_read_before(self, item: Item) -> bool:
        """True if a loop in the current transaction has read earlier items of this partition."""
        loops = (loop for loop in self._loops() if loop.began_at >= self.activity.begun_at)
        read = (other for loop in loops for other in loop.items[: loop.count])
        name, offset = partition_of(item), offset_of(item)
        return any(partition_of(other) == name and offset_of(other) < offset for other in read)

    def _running(self) -> Iterator[_RecordIteration]:
        return (loop for loop in self._loops() if loop.ended_at is None)

    def _loops(self) -> Iterator[_RecordIteration]:
        return (loop for usage in self._usages for loop in usage.loops)


class PolledList(list[Any]):
    """A list that notes how the application reads it. Its copies are plain lists."""

    __slots__ = ("_progress", "_usage")
    _progress: PollProgress
    _usage: _Usage

    def __new__(cls, items: Iterable[Any] = ()) -> Any:
        """Return a plain list to code that copies with ``type(records)(…)``."""
        return list(items)

    @classmethod
    def of(cls, items: list[Any], progress: PollProgress, usage: _Usage) -> "PolledList":
        """Create a list that reports to ``usage``."""
        made = list.__new__(cls)
        made.extend(items)
        made._progress, made._usage = progress, usage
        return made

    def __iter__(self) -> Iterator[Any]:
        progress = self._progress
        activity, withdrawn = progress.activity, progress.withdrawn
        loop = _RecordIteration(list.copy(self), activity.steps)
        loop.is_expression = _is_read_by_expression()
        self._usage.loops.append(loop)
        activity.loop_count += 1
        try:
            for item in list.__iter__(self):
                if withdrawn and id(item) in withdrawn:
                    continue
                loop.count += 1
                loop.advanced_at = activity.steps
                yield item
            loop.is_complete = True
        finally:
            self._end(loop)

    def _end(self, loop: _RecordIteration) -> None:
        loop.ended_at = now = self._progress.activity.steps
        items = self._usage.items
        if not loop.is_complete and (loop.has_worked(now) or not loop.is_expression):
            self._progress.is_interrupted = True
        if len(loop.items) == len(items) and all(map(is_, loop.items, items)):
            loop.items = items  # Nested loops must not keep a copy for each record.

    def __getitem__(self, index: Any) -> Any:
        found = list.__getitem__(self, index)
        if isinstance(index, slice):
            return self.of(found, self._progress, self._usage)
        self._note_index(is_last=found is self._usage.items[-1])
        return found

    def pop(self, index: SupportsIndex = -1, /) -> Any:
        """Remove and return an item."""
        found = list.pop(self, index)
        self._note_index(is_last=not self)
        return found

    def _note_index(self, *, is_last: bool) -> None:
        self._usage.is_indexed = True
        self._usage.is_indexed_to_end |= is_last

    # The inherited forms of these methods would read the items without a loop.

    def copy(self) -> list[Any]:
        """Return a plain list."""
        return list(self)

    def __add__(self, other: Any) -> Any:
        return self.copy() + other

    def __radd__(self, other: object) -> Any:
        self.copy()
        return NotImplemented  # The other list concatenates, so that += still changes it in place.

    def __reversed__(self) -> Iterator[Any]:
        backwards: list[Any] = self[::-1]
        return iter(backwards)

    def __reduce__(self) -> tuple[Any, ...]:
        return list, (self.copy(),)


def _is_read_by_expression() -> bool:
    reader = sys._getframe(1).f_back
    return reader is not None and reader.f_code.co_name == "<genexpr>"


def partition_of(item: Item) -> TopicPartition:
    """Return the partition of a record or a batch."""
    return TopicPartition(item.topic, item.partition)


def first_offsets(items: Sequence[Item]) -> dict[TopicPartition, int]:
    """Return the offset of the first of these items in each partition."""
    return {partition_of(item): offset_of(item) for item in reversed(items)}


def offset_of(item: Item) -> int:
    """Return the offset of a record, or of a batch's first record."""
    return item.offsets[0] if isinstance(item, ConsumerBatch) else item.offset
