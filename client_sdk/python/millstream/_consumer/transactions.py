"""Decides whether a transaction may commit a consumer's offsets.

A transaction must contain the output of exactly the records whose offsets it commits. This module
detects the cases in which it would not.
"""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from millstream._client.config import ConsumerConfig
from millstream._client.offsets import OffsetAndMetadata, TopicPartition
from millstream._client.transaction_input import Activity, next_moment
from millstream._consumer.commits import as_commit
from millstream._consumer.other_loops import ConsumerLoop, CopyLoopDetector
from millstream._consumer.poll_progress import (
    Item,
    PollProgress,
    UnclearProgressError,
    first_offsets,
    offset_of,
    partition_of,
)
from millstream._errors import (
    InvalidConfigError,
    InvalidTransactionStateError,
    TransactionAbortedError,
)
from millstream._fetch.partition import FetchedPartition, OffsetAndEpoch
from millstream._fetch.records import ConsumerRecord
from millstream._loggers import get_logger

_log = get_logger("millstream.offsets")
# After this many polls in a row without a processed record, the application is in an endless loop.
_STALLED_POLLS_MAX = 3
_STALLED = "the loop keeps stopping at its first record without output"
_ADVICE = "use producer.process(), or pass the offsets to send_offsets()"


class FailedRecord(NamedTuple):
    """The record that the application was processing when its transaction was aborted."""

    partition: FetchedPartition
    offset: int
    # The partition's origin at that time.
    origin: OffsetAndEpoch | None
    # True if the abort has also dropped the output of earlier records of the partition.
    has_predecessors: bool
    # ``Activity.loop_count`` at that time.
    loop_count: int


def check_config(config: ConsumerConfig) -> None:
    """Raise InvalidConfigError unless only transactions would commit the consumer's offsets."""
    if not config.group_id:
        raise InvalidConfigError("a consumer needs group.id to commit offsets in a transaction")
    if config.enable_auto_commit:
        raise InvalidConfigError(
            "a consumer needs enable.auto.commit=false to commit offsets in a transaction, or it "
            "would also commit the records of aborted transactions"
        )


class TransactionOffsets:
    """Tracks the records that the application has received and no transaction has accounted for."""

    def __init__(
        self, partitions: Mapping[TopicPartition, FetchedPartition], config: ConsumerConfig
    ) -> None:
        self._partitions = partitions
        self.activity = Activity(on_begin=self._note_block)
        # The application's progress in the last poll, if that has returned lists.
        self.progress: PollProgress | None = None
        # The latest ``for record in consumer``, and the record at which its predecessor was left.
        self.loop = ConsumerLoop(self.activity)
        self._left_behind: list[ConsumerRecord] = []
        self._copy_loops = CopyLoopDetector()
        # False if transactions are not expected, so that loops need not pay for the observation.
        self.is_watching = bool(config.group_id) and not config.enable_auto_commit
        # The last poll's records below these offsets count as processed, because of an explicit
        # offset. None stands for all records, after a seek.
        self._settled: dict[TopicPartition, int | None] = {}
        # The positions at which the application chose the offsets itself.
        self._explicit: dict[TopicPartition, OffsetAndEpoch | None] = {}
        # The last transactions with explicit offsets and with the whole poll, as ``begun_at``.
        self._explicit_in = self._whole_poll_in = -1
        self._has_warned = False
        self._stalled_polls = 0
        # Why the progress in an earlier poll is unknown, or empty.
        self._unclear = ""
        self._failed: FailedRecord | None = None
        # The moment of the first poll (see ``next_moment``), or 0.
        self.first_poll = 0
        # True from a rewind that took back records until the application polls or seeks.
        self.rewound = False
        # Why the application holds records whose offsets cannot be committed, or empty.
        self._conflict = ""
        self._is_attached = False

    def check_plain_commit(self) -> None:
        """Raise InvalidTransactionStateError if transactions commit this consumer's offsets."""
        if self._is_attached:
            raise InvalidTransactionStateError(
                "transactions commit this consumer's offsets; commit() would bypass them, and an "
                "abort would then lose the records"
            )
        self.is_watching, self.progress = False, None

    def attached(self, last_abort: int) -> None:
        """Note that a producer uses this consumer. Its last abort may have dropped output before
        it knew this consumer."""
        self._is_attached = self.is_watching = True
        self.activity.steps += 1  # The producer may already have sent output.
        has_records = any(map(_has_unsent_records, self._partitions.values()))
        if has_records and last_abort > self.first_poll:
            self._conflict = "an earlier transaction was aborted without rewinding the consumer"

    def partition_ended(self, partition: FetchedPartition) -> None:
        """Note that the partition's next owner will read its unsent records again."""
        if _has_unsent_records(partition):
            topic, number = partition.name
            self._conflict = f"the consumer has lost {topic}-{number} after reading records from it"

    def sought(self, partition: FetchedPartition) -> None:
        """Note that the application has chosen a partition's position."""
        self.rewound, self._unclear = False, ""
        self._settled[partition.name] = self.loop.current = None
        if self._failed is None:
            partition.skipped.clear()

    # ---- polls

    def watch(self, lists: list[list[Any]]) -> list[list[Any]]:
        """Return the lists of a poll as the application receives them."""
        if not (self.is_watching and any(lists)):
            return lists
        self.progress = progress = PollProgress(self.activity)
        self._settled, self._whole_poll_in = {}, -1
        self._copy_loops.note_poll()
        self.activity.on_output = lambda: self._copy_loops.hold_running(progress.copied_items())
        return list(map(progress.watch, lists))

    def begin_loop(self) -> ConsumerLoop:
        """Note that the application has begun to iterate over the consumer."""
        if self.loop.has_worked:
            self._left_behind = self.loop.take_unprocessed()
        self.loop = ConsumerLoop(self.activity)
        return self.loop

    def take_left_in_block(self) -> list[ConsumerRecord]:
        """Return the unprocessed record at which the ending block has left its loop."""
        if self.loop.current is None or self.loop.began_at < self.activity.begun_at:
            return []
        left = self.loop.take_unprocessed()
        self._stalled_polls = self._stalled_polls + 1 if left and not self.loop.has_worked else 0
        if self._stalled_polls > _STALLED_POLLS_MAX:
            self._unclear = _STALLED
        return left

    def polled(self) -> None:
        """Note that a new poll has begun."""
        self.rewound, self.loop.current = False, None
        self.first_poll = self.first_poll or next_moment()
        self._settled.clear()
        self._copy_loops.release()

    def take_abandoned(self) -> Sequence[Item]:
        """End the last poll, and return the items that the next poll must deliver again."""
        progress, self.progress = self.progress, None
        left, self._left_behind = self._left_behind, []
        if progress is None:
            return left
        try:
            rest = self._unsettled(progress.abandoned()) if progress.is_interrupted else []
        except UnclearProgressError as error:
            if not self._settled:
                self._unclear = str(error)
            return []
        self._stalled_polls = self._stalled_polls + 1 if len(rest) == progress.size else 0
        progress.withdrawn.update(map(id, rest))
        return rest

    def take_skipped(self) -> FailedRecord | None:
        """Return the failed record if the application has since done a seek to just after it."""
        failed, self._failed = self._failed, None
        if failed is None or self._partitions.get(failed.partition.name) is not failed.partition:
            return None
        position = failed.partition.position
        is_sought = failed.partition.name in self._settled and not failed.partition.revoked
        return failed if is_sought and position and position.offset == failed.offset + 1 else None

    def positions_before(
        self, items: Sequence[Item]
    ) -> list[tuple[FetchedPartition, OffsetAndEpoch]]:
        """Return the positions from which these items of the last poll are delivered again."""
        if self._conflict:
            return []  # The partitions may have changed, and the next transaction rewinds them.
        return [
            (self._partitions[name], OffsetAndEpoch(offset))
            for name, offset in first_offsets(items).items()
            if name in self._partitions
        ]

    def _unsettled(self, items: Sequence[Item]) -> list[Item]:
        if not self._settled:
            return list(items)
        floors = ((item, self._settled.get(partition_of(item), 0)) for item in items)
        return [item for item, floor in floors if floor is not None and offset_of(item) >= floor]

    # ---- transactions

    def _note_block(self) -> None:
        self._copy_loops.note_block(self.progress.copied_items if self.progress else list)

    def take(
        self,
        given: Mapping[TopicPartition, OffsetAndMetadata] | None,
        *,
        ends_block: bool,
    ) -> dict[TopicPartition, OffsetAndMetadata]:
        """Return the offsets for a transaction, and count their records as accounted for.

        Raises TransactionAbortedError or InvalidTransactionStateError.
        """
        if self._conflict:
            raise TransactionAbortedError(self._conflict)
        if self.rewound:
            raise _misuse(
                "an abort has rewound the consumer; discard its earlier records, and poll again"
            )
        skipped, self.loop.current = self.take_skipped(), None
        if given is None:
            # After another loop over the aborted poll, the earlier records have their output again.
            if (
                skipped
                and skipped.has_predecessors
                and skipped.loop_count == self.activity.loop_count
            ):
                raise _misuse(
                    "the seek past the failed record would also commit the aborted records before "
                    f"it; poll first, {_ADVICE}"
                )
            offsets = self._processed_offsets(ends_block=ends_block)
        else:
            offsets = dict(given)
            self._note_explicit(offsets)
        for name in offsets.keys() & self._partitions.keys():
            partition = self._partitions[name]
            partition.sent = partition.accounted = offsets[name].offset
        return offsets

    def _note_explicit(self, offsets: Mapping[TopicPartition, OffsetAndMetadata]) -> None:
        if self._explicit_in != self.activity.begun_at:
            self._explicit, self._explicit_in = {}, self.activity.begun_at
        self._unclear = ""
        for name in offsets.keys() & self._partitions.keys():
            self._explicit[name] = self._partitions[name].position
            if self._settled.get(name, 0) is not None:
                self._settled[name] = offsets[name].offset

    def _processed_offsets(self, *, ends_block: bool) -> dict[TopicPartition, OffsetAndMetadata]:
        has_explicit = ends_block and self._explicit_in == self.activity.begun_at
        try:
            limits = first_offsets(self._unprocessed(ends_block))
        except UnclearProgressError as error:
            if has_explicit:
                return {}
            raise _misuse(
                f"the processed records are unknown, because {error}; {_ADVICE}"
            ) from None
        excluded = self._left_to_application(has_explicit) if ends_block else set()
        if ends_block and not (limits or has_explicit):
            if self._has_output:
                self._warn_if_poll_is_committed()
            self._whole_poll_in = self.activity.begun_at
        offsets = {}
        for name, partition in self._partitions.items():
            position = partition.position
            if name in limits:
                position = OffsetAndEpoch(limits[name])
            if name not in excluded and position is not None and position.offset != partition.sent:
                offsets[name] = as_commit(position)
        return offsets

    def _unprocessed(self, ends_block: bool) -> list[Item]:
        """Return the last poll's items that must not be committed. Raises UnclearProgressError."""
        if self._unclear:
            raise UnclearProgressError(self._unclear)
        if (progress := self.progress) is None:
            return []
        try:
            if ends_block:
                progress.check_reading()
            else:
                progress.accept_current()
            rest = self._unsettled(progress.unprocessed())
        except UnclearProgressError:
            if None not in self._settled.values():
                raise
            rest = []  # The application's seek says where it has stopped.
        if len(rest) == progress.size and self._stalled_polls >= _STALLED_POLLS_MAX:
            raise UnclearProgressError(_STALLED)
        copied = self._unsettled(progress.copied_items()) if ends_block and not rest else []
        if copied and self._copy_loops.is_looping_over(copied):
            raise UnclearProgressError("a loop over a copy of the poll has not reached its end")
        progress.hold(rest)
        return rest

    def _left_to_application(self, has_explicit: bool) -> set[TopicPartition]:
        """Return the partitions for which the end of a block must not add an offset."""
        if has_explicit:
            if self.progress is not None:
                for name in self._partitions.keys() - self.progress.worked_on():
                    self._explicit[name] = self._partitions[name].position
        elif self._has_output:
            self._explicit.clear()
        # A later block without output or new records must not override the offsets either.
        return {
            name
            for name, position in self._explicit.items()
            if has_explicit
            or (name in self._partitions and self._partitions[name].position == position)
        }

    @property
    def _has_output(self) -> bool:
        return self.activity.steps > self.activity.begun_at

    def _warn_if_poll_is_committed(self) -> None:
        """Warn if work follows a poll's offsets, as in a loop over values computed from it."""
        if (
            self._whole_poll_in not in (-1, self.activity.begun_at)
            and self.progress is not None
            and not self._has_warned
        ):
            self._has_warned, self._copy_loops = True, CopyLoopDetector()
            _log.warning(
                "an earlier transaction has committed the offsets of the whole poll; if this "
                "transaction processes more of its records, an abort or a crash loses them: %s",
                _ADVICE,
            )

    def rewinding(self, iterated: FetchedPartition | None, *, in_poll: bool) -> None:
        """Note that all partitions are about to return to their committed offsets.

        ``iterated`` is the partition of the last record, if the application reads single records.
        """
        self._warn_if_poll_is_committed()
        self._failed = self._current_record(iterated) or self._failed
        self.progress, self._unclear, self._stalled_polls = None, "", 0
        self.loop.current = None
        self._explicit.clear()
        self._copy_loops.release()
        partitions = self._partitions.values()
        has_records = any(partition.position != partition.processed for partition in partitions)
        self._conflict = ""
        self.rewound = self.rewound or (not in_poll and (has_records or self._has_unsent()))

    def _current_record(self, iterated: FetchedPartition | None) -> FailedRecord | None:
        loops = self.activity.loop_count
        if self.progress is not None:
            record = self.progress.current()
            partition = None if record is None else self._partitions.get(partition_of(record))
            if partition is not None and isinstance(record, ConsumerRecord):
                has_earlier = self.progress.has_read_before(record)
                return FailedRecord(partition, record.offset, partition.origin, has_earlier, loops)
        elif iterated is not None and iterated.position and iterated.processed:
            has_earlier = self._has_output and iterated.processed.offset > (iterated.accounted or 0)
            offset = iterated.position.offset - 1
            return FailedRecord(iterated, offset, iterated.origin, has_earlier, loops)
        return None

    def _has_unsent(self) -> bool:
        return any(map(_has_unsent_records, self._partitions.values()))


def _misuse(message: str) -> InvalidTransactionStateError:
    error = InvalidTransactionStateError(message)
    error.abortable = True
    return error


def _has_unsent_records(partition: FetchedPartition) -> bool:
    """True if the application has received records whose offsets it has not committed or sent."""
    position = partition.position
    is_committed = position is not None and position.offset == partition.committed
    return not (partition.is_accounted or is_committed)
