"""Compares every backup point with the clients' histories (invariants 51 and 52)."""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from itertools import pairwise

from tests.checker.backups import BackedUpLog, Backup
from tests.checker.history import Outcome, Send
from tests.simulation.world.backups.points import Point
from tests.simulation.world.backups.secrets import is_secret
from tests.simulation.world.compacted_logs import KeyedSends
from tests.simulation.world.plan import Plan
from tests.simulation.world.schemas.values import name_of
from tests.simulation.world.transactions.ledger import Ledger, Transaction, Write
from tests.simulation.world.transactions.programs import GROUP_ID
from tests.simulation.world.transactions.verdict import Excuses, Found

_NOT_COPIED = BackedUpLog("", range(0), is_stale=True, is_deleted=False)


@dataclass
class BackupVerdict:
    """Ignores the partitions in which the faults have exceeded the durability guarantee."""

    plan: Plan
    # The acknowledged sends that no failover may lose, with and without keys.
    sends: Sequence[Send]
    keyed: KeyedSends
    ledger: Ledger
    excuses: Excuses

    def violations(self, points: Collection[Point]) -> Found:
        """Yield long gaps between points, and the violations of the first point that has any."""
        yield from self._is_not_starved(points)
        for previous, point in pairwise([Point(Backup(0, 0), 0, 0), *points]):
            found = [
                *self._has_acknowledged(point),
                *self._has_whole_transactions(point),
                *self._keeps_deleted(previous.backup, point),
            ]
            for name, text in found:
                yield name, f"point {point.backup.sequence} of {point.begun_s:.3f} s: {text}"
            if found:
                return

    def _is_not_starved(self, points: Iterable[Point]) -> Found:
        limit_s = self.plan.backup.gap_s_max
        complete_s = [
            point.committed_s
            for point in points
            if not any(log.is_stale for log in point.backup.logs.values())
        ]
        for earlier_s, later_s in pairwise([0.0, *complete_s]):
            if limit_s is not None and later_s - earlier_s > limit_s:
                yield "backup-starved", f"no complete point from {earlier_s:.1f} to {later_s:.1f} s"

    def _has_acknowledged(self, point: Point) -> Found:
        logs = point.backup.by_name()
        newest = {place: log.newest() for place, log in logs.items()}
        for send in self.sends:
            if send.key in self.excuses.lost_records:
                continue
            log, key = logs.get(send.key, _NOT_COPIED), self.keyed.keys.get(send)
            if record := log.records.get(send.offset):
                is_right = name_of(record.value) == (
                    "" if send in self.keyed.tombstones else send.value
                )
            elif send.offset >= log.offsets.stop:
                is_right = log.is_stale or send.completed_at >= point.begun_s
            elif send.offset < log.offsets.start:
                is_right = send.offset < self.excuses.start_offsets.get(send.key, 0)
            elif key is not None and key in newest[send.key]:
                is_right = newest[send.key][key].offset > send.offset
            else:
                is_right = key is not None and self._may_be_deleted(send, log.offsets.stop)
            if not is_right:
                text = f"{send.key} has {record!r:.99} for {send.value} at {send.offset}"
                yield "backup-lacks-record", f"{text}, and covers {log.offsets}"

    def _may_be_deleted(self, send: Send, end_offset: int) -> bool:
        return any(
            (other.key, self.keyed.keys[other]) == (send.key, self.keyed.keys[send])
            and other.outcome is not Outcome.FAIL
            and (other.offset is None or send.offset <= other.offset < end_offset)
            for other in self.keyed.tombstones
        )

    def _has_whole_transactions(self, point: Point) -> Found:
        logs, lossy = point.backup.by_name(), self.excuses.lost_records
        offsets = point.backup.group_offsets(GROUP_ID)
        names = {name_of(record.value) for log in logs.values() for record in log.records.values()}
        for one in self.ledger.transactions:
            writes = [write for write in one.writes if write.place not in lossy]
            present = [write.name for write in writes if write.name in names]
            processed = [
                at < offsets.get(place, 0) for place, at in one.inputs if place not in lossy
            ]
            if present and not _may_be_committed(one, point.committed_s):
                yield "aborted-in-backup", f"it has {present}"
            elif present or one.known_s < point.begun_s or (one.answer and any(processed)):
                if one.known_s < point.begun_s and not (one.answer or present):
                    continue  # A partition that lost a marker has exposed its records.
                if not all(processed):
                    yield "backup-splits-offsets", f"{one.name} read {one.inputs}, not {offsets}"
                for write in writes:
                    log = logs.get(write.place, _NOT_COPIED)
                    if write.name not in names and not _may_be_gone(write, log):
                        text = f"{write.name} at {write.acknowledged_at} of {write.place}"
                        yield "backup-splits-transaction", f"it has {present}, but not {text}"

    def _keeps_deleted(self, previous: Backup, point: Point) -> Found:
        compacted = {"__consumer_offsets", *(one.name for one in self.plan.topics if one.compacted)}
        for key, old in previous.logs.items():
            place, new = (old.topic, key[1]), point.backup.logs.get(key, _NOT_COPIED)
            if old.topic in compacted or place in self.excuses.lost_records:
                continue
            for offset, record in old.records.items():
                is_deleted = new is _NOT_COPIED or offset < new.offsets.start
                may_be_gone = is_secret(record.value) or (is_deleted and self.plan.backup.expires)
                if new.records.get(offset) != record and not may_be_gone:
                    yield "backup-dropped-record", f"{place} had {record!r:.120}"


def _may_be_committed(transaction: Transaction, now_s: float) -> bool:
    return transaction.commit_requested_s <= now_s and transaction.answer is not False


def _may_be_gone(write: Write, log: BackedUpLog) -> bool:
    offset, newest = write.acknowledged_at or 0, log.newest().get(write.key)
    return offset < log.offsets.start or (newest is not None and newest.offset > offset)
