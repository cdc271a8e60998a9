"""Checks the state of all nodes against invariants that must hold at every moment.

These are invariants 1, 2, 6, 9, 10, 16, 17, 19, 20, 22, 30 and 64 in docs/design/invariants.md.
The checks do not rely on production code to report its own violations.
"""

from collections.abc import Iterator
from itertools import pairwise, zip_longest
from typing import Any

from millstream.record import CorruptBatchError
from millstream_metadata.image import FLUSH_FSYNC, Image, PartitionState
from millstream_server.broker.state.partition import Role
from millstream_server.storage.model.producers import AppendedBatch, ProducerTable
from tests.checker.history import History
from tests.simulation.world.archive.tiers import Tiers
from tests.simulation.world.logs_on_disk import LogKey, LogScan, StoredBatch
from tests.simulation.world.nodes import BrokerMachine
from tests.simulation.world.process import Process
from tests.simulation.world.sealing.logs import SealedLogs
from tests.simulation.world.world import World

LOGS_EVERY_S = 0.5
# How far two clocks may drift apart during one session.
_CLOCKS_APART_S = 0.005
# The marker of a log that was set aside keeps only the text of its TruncationBelowMarkError.
_DIVERGED = "the leader requires a truncation"
# Looking up an enum member is slow, and the checks run for each replica after every event.
_FOLLOWING, _LEADING = Role.FOLLOWING, Role.LEADING


class Violation(Exception):
    """An invariant was violated. ``name`` identifies the kind of violation."""

    def __init__(self, name: str, text: str) -> None:
        super().__init__(f"{name}: {text}")
        self.name = name
        self.text = text


class Invariants:
    """Checks the affected broker after every event, or all brokers if the event affects all of
    them. Their logs are checked twice a second."""

    def __init__(self, world: World, history: History) -> None:
        self._world = world
        self._history = history
        self._brokers = {machine.host: machine for machine in world.brokers}
        self._logs_at = 0.0
        # The image with which all brokers were last checked.
        self._newest: Image | None = None
        self._acknowledged_moved = False
        # Partitions that may lose acknowledged records, because the faults exceeded their
        # guarantee.
        self.excused: set[LogKey] = set()
        # Brokers with corrupted disks. Their files are not checked.
        self.corrupt_hosts: set[str] = set()
        # The broker with the failing disk. The data that it reads back is not checked either.
        self.bad_disk: str | None = None
        # By host, how many of the logs that its last recovery found corrupt have intact files.
        self._diverged_logs: dict[str, int] = {}
        # The number of times that a log was truncated or restarted.
        self.truncations = 0
        # Topic names by id, for the history's keys.
        self.topic_names: dict[bytes, str] = {}
        # (key, leader epoch) → the leader in that epoch.
        self._leaders: dict[tuple[LogKey, int], int] = {}
        # (key, partition epoch) → the partition's state, which must be the same in every image.
        self._states: dict[tuple[LogKey, int], PartitionState] = {}
        self._images: dict[str, Image] = {}
        # (process, key) → (leader epoch, high watermark).
        self._marks: dict[tuple[str, LogKey], tuple[int, int]] = {}
        self._known: dict[tuple[str, LogKey], Any] = {}
        # (process, key, log generation) → the start of the oldest open transaction on a follower of
        # a compacted log, or None.
        self._open_starts: dict[tuple[str, LogKey, int], int | None] = {}
        # Every batch that was ever below a high watermark: key → base offset → batch.
        self._committed: dict[LogKey, dict[int, StoredBatch]] = {}
        # Every batch by (key, base offset, leader epoch).
        self._matching: dict[tuple[LogKey, int, int], StoredBatch] = {}
        self._scans: dict[tuple[str, LogKey], LogScan] = {}
        self.sealed_logs = SealedLogs(world)
        self._tiers = Tiers(world)
        # How many batches of each scan were compared with the committed batches.
        self._compared: dict[tuple[str, LogKey], int] = {}
        self.acknowledged_end: dict[tuple[str, int], int] = {}
        self.start_offsets = world.start_offsets
        # For each fenced host, since when it has wrongly believed that its session is valid.
        self._fenced_at: dict[str, float] = {}
        # The highest high watermark that any replica of a partition has had.
        self._watermarks: dict[LogKey, int] = {}

    def broker_starts(self, machine: BrokerMachine) -> None:
        """A broker may send a response and die within one event, after which it is not checked."""
        replicas = machine.app.replicas

        def note_watermarks() -> None:
            for key, replica in replicas.by_key.items():
                self._note_watermark(key, replica.state.high_watermark)

        assert machine.process is not None
        machine.process.on_death(note_watermarks)
        self._note_diverged_logs(machine)

    def _note_diverged_logs(self, machine: BrokerMachine) -> None:
        """A replica marks its log as corrupt if its leader has lost committed records. That is
        correct in a partition whose faults have exceeded its guarantee."""
        self._diverged_logs[machine.host] = sum(
            log.key in self.excused and _DIVERGED in str(log.failure)
            for log in machine.app.directory.all_logs()
        )

    def _note_watermark(self, key: LogKey, offset: int) -> None:
        self._watermarks[key] = max(offset, self._watermarks.get(key, 0))

    def after_event(self, process: Process | None) -> None:
        """Check the invariants after an event of a process or the simulator. Raises Violation."""
        concerns_all = process is None or self._acknowledged_moved
        if concerns_all or self._newest is not self._world.decisions.newest:
            self.look()
        elif process is not None and process.host in self._brokers:
            machine = self._brokers[process.host]
            if machine.process is process and machine.serves:
                self._look_at(machine)
        if self._world.loop.now - self._logs_at >= LOGS_EVERY_S:
            self._logs_at = self._world.loop.now
            self.look_at_logs()

    def acknowledge(self, key: tuple[str, int], end: int) -> None:
        """Record that the offsets below ``end`` were acknowledged and are readable."""
        if end > self.acknowledged_end.get(key, 0):
            self.acknowledged_end[key] = end
            self._acknowledged_moved = True

    def highest_watermark(self, place: tuple[str, int]) -> int:
        """The highest high watermark that any replica of a partition has had."""
        topic_ids = [key for key, name in self.topic_names.items() if name == place[0]]
        return max((self._watermarks.get((one, place[1]), 0) for one in topic_ids), default=0)

    def _serving(self) -> Iterator[BrokerMachine]:
        return (machine for machine in self._world.brokers if machine.serves)

    # Images and states

    def look(self) -> None:
        """Check every metadata decision, every new image and every replica."""
        self._newest = self._world.decisions.newest
        self._acknowledged_moved = False
        for kind, text in self._world.decisions.found:
            raise Violation(kind, text)
        for machine in self._serving():
            self._look_at(machine)

    def _look_at(self, machine: BrokerMachine) -> None:
        assert machine.process is not None
        name = machine.process.name
        image = machine.view.image
        known = self._images.get(name)
        if image is not known:
            self._look_at_image(name, known, image)
            self._images[name] = image
        has_archive = self._world.settings.has_archive
        for key, replica in machine.app.replicas.by_key.items():
            self._look_at_replica(machine, name, key, replica)
            if has_archive and key not in self.excused:
                violation = self._tiers.violation(machine, replica)
                if violation is not None:
                    kind, text = violation
                    raise Violation(kind, f"{machine.host} {replica.state}: {text}")
        is_intact = machine.host not in self.corrupt_hosts and machine.host != self.bad_disk
        diverged = self._diverged_logs.get(machine.host, 0)
        if is_intact and machine.app.directory.recovery.damaged_logs > diverged:
            raise Violation("corruption-on-intact-disk", machine.host)
        if self._newest is not None:
            self._look_at_member(machine, self._newest)

    def _look_at_member(self, machine: BrokerMachine, newest: Image) -> None:
        """Check that an electable replica has every acknowledged record (invariant 17, leader
        completeness), and that a fenced broker soon notices it (invariant 3, node sessions)."""
        node = newest.nodes.get(machine.node_id)
        if node is None or machine.view.node_epoch != node.epoch:
            self._fenced_at.pop(machine.host, None)
            return
        own = machine.view.image.nodes.get(machine.node_id)
        knows = own is None or own.fenced or own.shutting_down
        self._look_at_session(machine, node.fenced and not knows)
        if machine.host in self.corrupt_hosts:
            return
        for key, replica in machine.app.replicas.by_key.items():
            end = self.acknowledged_end.get((self.topic_names.get(key[0], ""), key[1]), 0)
            log = replica.log
            if log.synced_end_offset >= end or key in self.excused:
                continue
            state = newest.partition(*key)
            if state is None:
                continue
            # A replica that joined the ISR had synced all these records (invariant 12). For other
            # replicas, missing records show only after they have lost their page cache.
            fsync = state.flush_mode == FLUSH_FSYNC
            joined = (*key, machine.node_id) in self._world.decisions.joined
            if not (fsync and joined) and log.end_offset >= end:
                continue
            if machine.node_id in (*state.isr, *state.elr):
                text = f"{machine.host} lacks what was acknowledged below {end}: "
                raise Violation("member-incomplete", f"{text}{replica.state}; {state}")

    def _look_at_session(self, machine: BrokerMachine, fenced: bool) -> None:
        now = self._world.loop.now
        assert machine.process is not None
        if not fenced or machine.process.paused or not machine.view.in_session():
            self._fenced_at.pop(machine.host, None)
        elif now - self._fenced_at.setdefault(machine.host, now) > _CLOCKS_APART_S:
            raise Violation("session-too-long", f"{machine.host} was fenced and does not stop")

    def _look_at_image(self, name: str, known: Image | None, image: Image) -> None:
        if known is not None and image.version < known.version:
            raise Violation("image-back", f"{name} went from {known.version} to {image.version}")
        for topic in image.topics.values():
            before = known.topics.get(topic.topic_id) if known is not None else None
            if before is topic:
                continue
            self.topic_names[topic.topic_id] = topic.name
            for partition in topic.partitions:
                self._look_at_partition((topic.topic_id, partition.number), partition, topic.name)

    def _look_at_partition(self, key: LogKey, state: PartitionState, topic: str) -> None:
        epoch = (key, state.partition_epoch)
        other = self._states.get(epoch)
        if other is None:
            self._states[epoch] = state
            before = self._states.get((key, state.partition_epoch - 1))
            if before is not None and before.leader_epoch > state.leader_epoch:
                raise Violation("leader-epoch-back", f"{topic}-{key[1]}: {before} then {state}")
        elif other != state:
            raise Violation("metadata-diverged", f"{topic}-{key[1]}: {other} and {state}")
        else:
            return
        replicas = set(state.replicas)
        if set(state.isr) & set(state.elr):
            raise Violation("isr-and-elr", f"{topic}-{key[1]}: {state}")
        if not set(state.isr) | set(state.elr) <= replicas:
            raise Violation("isr-not-replicas", f"{topic}-{key[1]}: {state}")
        if state.leader_id is not None and state.leader_id not in state.isr:
            raise Violation("leader-not-in-isr", f"{topic}-{key[1]}: {state}")

    def _look_at_replica(
        self, machine: BrokerMachine, name: str, key: LogKey, replica: Any
    ) -> None:
        state, log = replica.state, replica.log
        role, start_offset = state.role, log.start_offset
        if state.high_watermark > state.end_offset:
            raise Violation("hw-beyond-leo", f"{machine.host}: {state}")
        if start_offset > log.end_offset and log.failure is None:
            raise Violation("start-beyond-end", f"{machine.host}: {state} from {start_offset}")
        if start_offset and start_offset > self.start_offsets.get((state.topic, key[1]), 0):
            self.start_offsets[state.topic, key[1]] = start_offset
        if role is _FOLLOWING:
            if replica.staleness is not None:
                self._look_at_stale_log(machine, key, replica)
            if self._world.settings.has_sealing:
                self.sealed_logs.note_follower(self._world, replica)
            if log.config.compacted:
                start = _oldest_open_start(log) if log.unstable.starts else None
                self._open_starts[name, key, log.generation] = start
        mark = (state.leader_epoch, state.high_watermark)
        if self._marks.get((name, key)) != mark:
            self._look_at_new_mark(name, key, replica, mark)
        if role is _LEADING:
            self._known[name, key] = replica
            self._look_at_leader(machine, key, replica)

    def _look_at_stale_log(self, machine: BrokerMachine, key: LogKey, replica: Any) -> None:
        """Check that a log that is about to be replaced cannot be elected (invariant 64)."""
        self._world.count("stale_logs")
        newest = self._newest and self._newest.partition(*key)
        if newest and key not in self.excused and machine.node_id in (*newest.isr, *newest.elr):
            text = f"{machine.host}: {replica.staleness}; {newest}"
            raise Violation("stale-replica-electable", text)

    def _look_at_new_mark(
        self, name: str, key: LogKey, replica: Any, mark: tuple[int, int]
    ) -> None:
        """Check that a replica's leader epoch and high watermark have not gone back."""
        state, log = replica.state, replica.log
        before = self._marks.get((name, key))
        self._marks[name, key] = mark
        self._note_watermark(key, state.high_watermark)
        # A replica that was moved away and back is a new one. As after a restart, it must learn the
        # high watermark again.
        same = self._known.get((name, key)) is replica
        self._known[name, key] = replica
        if before is None or before < mark:
            return
        if before[0] > mark[0]:
            raise Violation("leader-epoch-back", f"{name}: {before} then {state}")
        # A restarted log restarts again if the leader's log starts within a batch.
        empty = log.local_start_offset == log.end_offset == mark[1]
        back = not empty and not self._has_dropped_open_transaction(name, key, replica)
        if back and same and key not in self.excused:
            raise Violation("hw-back", f"{name}: {before} then {state}")

    def _has_dropped_open_transaction(self, name: str, key: LogKey, replica: Any) -> bool:
        """Return True if a follower that cannot be elected has just truncated an open transaction
        from a compacted log. It does so when the leader may have removed the marker."""
        state, log = replica.state, replica.log
        start = self._open_starts.get((name, key, log.generation - 1))
        if start is None or not state.high_watermark == log.end_offset <= start:
            return False
        newest = self._newest and self._newest.partition(*key)
        return not newest or state.node_id not in (*newest.isr, *newest.elr)

    def _look_at_leader(self, machine: BrokerMachine, key: LogKey, replica: Any) -> None:
        state = replica.state
        leader = self._leaders.setdefault((key, state.leader_epoch), machine.node_id)
        if leader != machine.node_id:
            text = f"{leader} and {machine.node_id}: {state}"
            raise Violation("two-leaders", text)
        if key in self.excused:
            return
        acknowledged = self.acknowledged_end.get((self.topic_names.get(key[0], ""), key[1]), 0)
        if state.end_offset < acknowledged and self._is_newest(key, state.leader_epoch):
            text = f"{machine.host} lacks what was acknowledged below {acknowledged}: {state}"
            raise Violation("leader-incomplete", text)
        trimmed = self._world.trimmed_below.get((state.topic, key[1]), 0)
        start_offset = replica.log.start_offset
        if start_offset < trimmed and self._is_newest(key, state.leader_epoch):
            text = f"{machine.host} serves from {start_offset}, after a trim to {trimmed}: {state}"
            raise Violation("trim-undone", text)

    def _is_newest(self, key: LogKey, leader_epoch: int) -> bool:
        """Return True if no later epoch has had a leader. A deposed leader that is not yet aware of
        it may lack records that its successor acknowledged."""
        return not any(epoch > leader_epoch for other, epoch in self._leaders if other == key)

    # Logs

    def look_at_logs(self) -> None:
        """Compare the log files of all running brokers."""
        for machine in self._serving():
            assert machine.process is not None
            name = machine.process.name
            for key, replica in machine.app.replicas.by_key.items():
                is_intact = replica.log.failure is None and machine.host not in self.corrupt_hosts
                if not is_intact or replica.state.role is Role.IDLE:
                    continue
                has_secrets = replica.state.topic in self._world.secrets.topics
                if has_secrets or (self._world.settings.has_sealing and not replica.internal):
                    self._look_at_sealed_log(machine, key, replica)
                elif replica.log.config.compacted:
                    self._look_at_compacted_log(machine, replica)
                else:
                    self._look_at_log(machine, name, key, replica)

    def _look_at_log(self, machine: BrokerMachine, name: str, key: LogKey, replica: Any) -> None:
        scan = self._scans.setdefault((name, key), LogScan())
        generation = scan.generation
        where = f"{machine.host} {replica.state.topic}-{key[1]}"
        try:
            new = scan.take(machine.disk, replica.log)
        except CorruptBatchError as error:
            raise Violation("corrupt-batch", f"{where}: {error}") from None
        if generation != scan.generation:
            self.truncations += generation >= 0
        if len(new) == len(scan.batches):
            self._compared[name, key] = 0
        deleted_below = self.start_offsets.get((replica.state.topic, key[1]), 0)

        def is_whole(batch: StoredBatch) -> bool:
            """False if a trim has removed the batch's first records."""
            return not batch.has_gaps or batch.base_offset >= deleted_below

        for batch in filter(is_whole, new):
            twin = self._matching.setdefault((key, batch.base_offset, batch.leader_epoch), batch)
            # This holds even if records were lost, because an epoch has only one leader.
            if twin != batch:
                raise Violation("log-matching", f"{where}: {twin} and {batch}")
        before = None
        # Start with the last batch of the previous scan.
        for batch in scan.batches[max(0, len(scan.batches) - len(new) - 1) :]:
            # Batches that were deleted since the previous scan were never seen.
            deleted = batch.base_offset <= replica.log.start_offset
            if before is not None and batch.base_offset != before.next_offset and not deleted:
                raise Violation("offsets-not-dense", f"{where}: {before} then {batch}")
            before = batch
        if key in self.excused:
            return
        committed = self._committed.setdefault(key, {})
        done = self._compared.get((name, key), 0)
        while done < len(scan.batches):
            batch = scan.batches[done]
            if batch.next_offset > replica.state.high_watermark:
                break
            known = committed.setdefault(batch.base_offset, batch) if is_whole(batch) else batch
            if known != batch:
                raise Violation("committed-changed", f"{where}: {known} became {batch}")
            done += 1
        self._compared[name, key] = done

    def _look_at_sealed_log(self, machine: BrokerMachine, key: LogKey, replica: Any) -> None:
        deleted_below = self.start_offsets.get((replica.state.topic, key[1]), 0)
        for name, text in self.sealed_logs.violations(
            machine,
            replica,
            deleted_below,
            self._watermarks.get(key, 0),
            is_excused=key in self.excused,
        ):
            raise Violation(name, f"{machine.host} {replica.state.topic}-{key[1]}: {text}")
        self._look_at_compacted_log(machine, replica)

    def _look_at_compacted_log(self, machine: BrokerMachine, replica: Any) -> None:
        """Check that offsets are contiguous. Compaction and sealing make the batches differ between
        replicas, but not the offsets that they cover. Only committed records may have replaced
        older values (invariant 30)."""
        log = replica.log
        end = log.cleaner.checkpoint.end_offset
        if end > self._watermarks.get(log.key, 0) and log.key not in self.excused:
            text = f"{machine.host} has compacted up to {end}: {replica.state}"
            raise Violation("uncommitted-compacted", text)
        scan = LogScan()
        scan.take(machine.disk, replica.log)
        for before, batch in pairwise(scan.batches):
            if batch.base_offset != before.next_offset or batch.leader_epoch < before.leader_epoch:
                where = f"{machine.host} {replica.state.topic}-{replica.state.number}"
                raise Violation("offsets-not-dense", f"{where}: {before} then {batch}")

    def count_unserved_logs(self) -> None:
        """Count the logs that running brokers keep without a replica."""
        for machine in self._serving():
            for _ in machine.app.directory.logs.keys() - machine.app.replicas.by_key.keys():
                self._world.count("unserved_logs")

    def producers_match_logs(self) -> int:
        """Check that producer state depends only on the log (invariant 22, producer state). Return
        the number of producers that were compared."""
        compared = 0
        for machine in self._serving():
            assert machine.process is not None
            for replica in machine.app.replicas.by_key.values():
                log = replica.log
                scan = LogScan()
                if log.failure is not None or machine.host in self.corrupt_hosts:
                    continue
                scan.take(machine.disk, log)
                table = ProducerTable()
                for header in scan.headers:
                    table.apply(header)
                end, written = log.written_state()
                if end == (
                    scan.batches[-1].next_offset if scan.batches else log.local_start_offset
                ):
                    compared += len(table)
                    if log.config.compacted:
                        # Compaction removes the evidence of where an ended transaction began.
                        for one in (table, written):
                            one.forget_ended(end, also_open=False)
                    if not _agree(table, written, log.local_start_offset):
                        text = f"{machine.host} {replica.state}: {list(table)} {list(written)}"
                        raise Violation("producers-differ", text)
        return compared


def _oldest_open_start(log: Any) -> int | None:
    """Return the start offset of a log's oldest open transaction, or None."""
    states = log.producers.transactional()
    return min((one.open.start_offset for one in states if one.open), default=None)


def _agree(stored: ProducerTable, known: ProducerTable, start_offset: int) -> bool:
    """Return True if a log's producer state matches the batches that it holds. The state of deleted
    batches may be kept or forgotten."""
    if not start_offset:
        return list(stored) == list(known)
    for producer_id, state in stored:
        if state.last_offset < start_offset:
            continue
        other = known.get(producer_id)
        if other is None or other.epoch != state.epoch:
            return False
        pairs = zip_longest(reversed(state.batches), other.batches[::-1][: len(state.batches)])
        for batch, remembered in pairs:
            if batch == remembered:
                continue
            if remembered is None or not _is_rest_of(batch, remembered, start_offset):
                return False
            break
    return True


def _is_rest_of(batch: AppendedBatch, whole: AppendedBatch, start_offset: int) -> bool:
    """Return True if a trim has divided a Kafka batch, and ``batch`` is its second part."""
    ends_alike = (batch.last_sequence, batch.last_offset) == (
        whole.last_sequence,
        whole.last_offset,
    )
    return ends_alike and whole.base_offset < batch.base_offset <= start_offset
