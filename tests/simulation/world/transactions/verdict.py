"""Checks the ledger of a finished schedule against invariants 24, 41 to 44 and 71.

The checks know only what clients saw. A transaction counts as committed if its producer was told
so, or if any consumer has read one of its records.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from math import inf

from tests.simulation.world.group_history import Place
from tests.simulation.world.transactions.ledger import Ledger, Transaction, Write

Found = Iterator[tuple[str, str]]


@dataclass(frozen=True)
class Excuses:
    """What a schedule was allowed to lose."""

    # Records below these offsets were deleted.
    start_offsets: Mapping[Place, int] = field(default_factory=dict)
    # Partitions that may have lost acknowledged records, and those that may also have lost markers.
    lost_records: Collection[Place] = ()
    lost_markers: Collection[Place] = ()


def violations(ledger: Ledger, excuses: Excuses, inputs: Collection[Place] = ()) -> Found:
    """Yield the name and the description of each violation. Processors have read all records of
    the partitions in ``inputs``."""
    verdict = _Verdict(ledger, excuses)
    for transaction in ledger.transactions:
        if transaction in verdict.committed:
            yield from verdict.committed_whole(transaction)
            yield from verdict.not_fenced(transaction)
            if transaction.mistake:
                text = f"{transaction.name} is committed, although {transaction.mistake}"
                yield "mistake-committed", text
        yield from verdict.reads_allowed(transaction)
    yield from verdict.stable_offsets()
    for place in inputs:
        if place not in excuses.lost_records:
            yield from verdict.processed_once(place)


class _Verdict:
    def __init__(self, ledger: Ledger, excuses: Excuses) -> None:
        self._ledger = ledger
        self._excuses = excuses
        # The newest offset of each key that was read. Compaction may remove its older records.
        self._newest: dict[tuple[Place, bytes], int] = defaultdict(int)
        for write in ledger.writes.values():
            for _, offset in write.reads:
                key = (write.place, write.key)
                self._newest[key] = max(self._newest[key], offset)
        self.committed = {one for one in ledger.transactions if self._is_committed(one)}
        # The others that may be committed: there was no answer, and no record is left to tell.
        self._possible = self.committed | {
            one
            for one in ledger.transactions
            if one.commit_requested_s < inf
            and one.answer is None
            and all(map(self._may_be_gone, one.writes))
        }

    def _is_committed(self, transaction: Transaction) -> bool:
        if transaction.answer is not None or transaction.commit_requested_s == inf:
            return bool(transaction.answer)
        return any(one.reads and not self._may_leak(one) for one in transaction.writes)

    def _may_be_gone(self, write: Write) -> bool:
        offset = write.reads[0][1] if write.reads else write.acknowledged_at or 0
        return (
            write.place in self._excuses.lost_records
            or offset < self._excuses.start_offsets.get(write.place, 0)
            or offset < self._newest[write.place, write.key]
        )

    def _may_leak(self, write: Write) -> bool:
        """True if the record may have become part of the producer's next transaction: after the
        loss of its marker, or as a late duplicate of a lost batch with the same epoch."""
        return write.place in self._excuses.lost_markers or (
            write.transaction.producer.keeps_epoch and write.place in self._excuses.lost_records
        )

    def reads_allowed(self, transaction: Transaction) -> Found:
        """No record of an aborted or undecided transaction is read (invariants 41 and 42)."""
        for write in transaction.writes:
            if not write.reads or self._may_leak(write):
                continue
            text = f"{write.name} in {write.place} was read by {write.reads[0]}"
            if transaction.commit_requested_s == inf:
                yield "aborted-read", f"{text}, but its commit was never requested"
            elif transaction.answer is False:
                yield "false-answer", f"{text}, but its commit failed with a definite error"
            elif transaction.known_s < transaction.commit_requested_s:
                yield "undecided-read", f"{text} before its commit was requested"

    def committed_whole(self, transaction: Transaction) -> Found:
        """Every reader receives every record of a committed transaction once (invariant 24)."""
        is_read = any(write.reads for write in transaction.writes)
        for write in transaction.writes:
            offsets = {offset for _, offset in write.reads} | {write.acknowledged_at} - {None}
            if len(offsets) > 1 and write.place not in self._excuses.lost_records:
                yield "duplicate", f"{write.name} in {write.place} is at {sorted(offsets)}"
            missing = set(self._ledger.readers[write.place]) - {name for name, _ in write.reads}
            if missing and not self._may_be_gone(write):
                yield (
                    "partial-transaction" if is_read else "false-answer",
                    f"{transaction.name} is committed, but {sorted(missing)} did not read "
                    f"{write.name} in {write.place}, acknowledged at {write.acknowledged_at}",
                )

    def not_fenced(self, transaction: Transaction) -> Found:
        """A producer commits nothing after another one has taken over (invariant 43)."""
        own = transaction.producer
        for other in self._ledger.producers:
            if (
                other.transactional_id == own.transactional_id
                and own.ready_s < other.started_s
                and other.ready_s < transaction.commit_requested_s
            ):
                text = f"{transaction.name} was committed after the takeover at {other.ready_s:.3f}"
                yield "zombie-commit", text

    def stable_offsets(self) -> Found:
        """A read_committed lookup never passes an undecided transaction (invariant 42)."""
        for lookup in self._ledger.stable_offsets:
            if lookup.place in self._excuses.lost_records:
                continue
            for transaction in self._ledger.transactions:
                if transaction in self.committed and (
                    transaction.commit_requested_s > lookup.answered_s
                ):
                    for write in transaction.writes:
                        offset = write.acknowledged_at
                        if write.place == lookup.place and (offset or inf) < lookup.offset:
                            yield "unstable-offset", f"{lookup} passes {write.name} at {offset}"

    def processed_once(self, place: Place) -> Found:
        """Offsets are committed together with their output (invariant 44). So exactly one committed
        transaction has processed each input record, and the group's offset follows the commits."""
        users: dict[int, list[Transaction]] = defaultdict(list)
        for transaction in self._ledger.transactions:
            for where, offset in transaction.inputs if transaction in self._possible else ():
                if where == place:
                    users[offset].append(transaction)
        start = self._excuses.start_offsets.get(place, 0)
        required = sorted(one for one in self._ledger.visible[place] if one >= start)
        for offset, own in users.items():
            if len(names := [one.name for one in own if one in self.committed]) > 1:
                yield "processed-twice", f"offset {offset} of {place}, by {names}"
        for offset in required:
            if not users[offset] and not self._is_replaced(place, offset):
                yield "not-processed", f"offset {offset} of {place}"
        for lookup in self._ledger.group_offsets:
            for offset, own in users.items() if lookup.place == place else ():
                if offset < lookup.offset:
                    early = all(one.commit_requested_s > lookup.answered_s for one in own)
                    if own and early and offset >= start:
                        yield "offset-without-output", f"{lookup} passes the unprocessed {offset}"
                elif lookup.require_stable and any(
                    one in self.committed and one.known_s < lookup.asked_s for one in own
                ):
                    yield "output-without-offset", f"{lookup} is before the processed {offset}"

    def _is_replaced(self, place: Place, offset: int) -> bool:
        return any(
            write.place == place and write.acknowledged_at == offset and self._may_be_gone(write)
            for write in self._ledger.writes.values()
        )
