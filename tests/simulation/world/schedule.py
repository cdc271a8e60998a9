"""Runs one schedule with its clients and faults, then heals the world, waits for the clients to
finish, and checks the result."""

import random as random_module
from collections import defaultdict
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import product
from typing import Any, cast

from millstream_server.broker.state.partition import Role
from millstream_server.coordinator.transactions.config import TransactionConfig
from tests.checker.backups import Backup
from tests.checker.history import History, Outcome, Send
from tests.checker.judge import Expectations, judge
from tests.simulation.world.administration import Operator
from tests.simulation.world.archive.checks import ArchiveChecks
from tests.simulation.world.backups.forcing import keep_forcing_backups
from tests.simulation.world.backups.points import Points
from tests.simulation.world.backups.restore import Restore
from tests.simulation.world.backups.verdict import BackupVerdict
from tests.simulation.world.branches import Branches
from tests.simulation.world.checks import Invariants, Violation
from tests.simulation.world.clients import Reader, Writer
from tests.simulation.world.compacted_logs import KeyedSends, differing_keys, missing_records
from tests.simulation.world.consumers.paused_groups import PAUSE_S, PausedGroups
from tests.simulation.world.consumers.workload import Consumers
from tests.simulation.world.faults import FaultInjector
from tests.simulation.world.first_start import start_cluster
from tests.simulation.world.groups import Groups
from tests.simulation.world.kafka.findings import Findings
from tests.simulation.world.kafka.reader import KafkaReader
from tests.simulation.world.kafka.writer import KafkaWriter
from tests.simulation.world.logs_on_disk import LogKey
from tests.simulation.world.loop import Deadlock
from tests.simulation.world.plan import SLOW_SYNC_S, Fault, Plan, TopicPlan, WriterPlan
from tests.simulation.world.process import Process
from tests.simulation.world.promises import Promises
from tests.simulation.world.pushes import Pushers, locate_pushed_lines
from tests.simulation.world.queues.workload import Queue
from tests.simulation.world.quorum import QuorumFaults
from tests.simulation.world.sealing.copy_faults import CopyFaults
from tests.simulation.world.transactions.readers import CommittedKafkaReader, CommittedReader
from tests.simulation.world.transactions.verdict import Excuses
from tests.simulation.world.transactions.workload import Transactions
from tests.simulation.world.varied_writer import VariedWriter
from tests.simulation.world.world import World, simulation

_SETTLE_S = 30.0
_DRAIN_S = 120.0
# With a slow disk and ten locks, a queue finishes about three jobs per second (seed 77756365).
_DRAIN_S_PER_JOB = 0.5
# How long a cluster may take to elect its leaders without an operator.
_UNAIDED_S = 30.0
_STEP_S = 0.25
# Longer than any transaction timeout, with the failover of its coordinator.
_STABLE_S = 40.0
# An erasure may watch the archive for two minutes before it deletes objects.
_ERASURE_S = 200.0
# A slow disk may have to seal a hundred segments, at two seconds each.
_SEALING_S = 200.0
# When new consumers begin to read a tiered topic, as shares of the schedule's duration.
_REREADS = (0.35, 0.7)
# Anomalies that are never excused for a whole partition. Either a loss of records cannot explain
# them, or they are excused record by record.
_NEVER_EXCUSED = frozenset({"lost-write", "unseen", "phantom", "G1a"})


@dataclass
class Kept:
    """The outcomes of the acknowledged records of one durability level."""

    acknowledged: int = 0
    lost: int = 0
    lost_beyond_promise: int = 0


@dataclass
class Report:
    """The statistics and violations of one schedule."""

    seed: int
    events: int = 0
    trace: int = 0
    simulated_s: float = 0.0
    acknowledged: int = 0
    read: int = 0
    faults: dict[str, int] = field(default_factory=dict)
    counts: dict[str, int] = field(default_factory=dict)
    branches: dict[str, int] = field(default_factory=dict)
    # By durability: the acknowledged records, the records lost in violation of the guarantee, and
    # the records lost because the faults exceeded it.
    kept: dict[str, "Kept"] = field(default_factory=dict)
    violations: list[tuple[str, str]] = field(default_factory=list)
    story: list[str] = field(default_factory=list)

    @property
    def names(self) -> set[str]:
        """Kinds of the violations."""
        return {name for name, _ in self.violations}


def play(plan: Plan) -> Report:
    """Run a schedule, and return a report with any violations."""
    # Seed the standard library's own randomness (asyncio, uuid) as well.
    random_module.seed(plan.seed)
    with simulation(partial(_new_world, plan)) as world:
        schedule = _Schedule(world, plan)
        report = schedule.run()
    if schedule.remains and not report.violations:
        _restore(plan, report, *schedule.remains)
    return report


def _restore(plan: Plan, report: Report, objects: dict[str, bytes], backup: Backup) -> None:
    # With the same seed, the new cluster would draw the ids of the original.
    with simulation(partial(_new_world, replace(plan, seed=~plan.seed), restores=True)) as world:
        for machine in world.machines:
            machine.wall_offset_ms = int(1000 * report.simulated_s)
        report.story.append(f"a new cluster restores point {backup.sequence}")
        try:
            Restore(world, plan, objects, backup).run()
        except Violation as violation:
            report.violations.append((violation.name, violation.text))
        report.violations += world.errors()
        report.counts["restores"] = 1
        if "crashes_in_seeding" in world.counts:
            report.counts["crashes_in_seeding"] = world.counts["crashes_in_seeding"]
        report.events += world.loop.events
        report.trace ^= world.loop.trace


def _new_world(plan: Plan, *, restores: bool = False) -> World:
    return World(
        plan.seed,
        brokers=plan.brokers,
        voters=plan.voters,
        quorum_faults=QuorumFaults(plan.lose_outcome, plan.lose_entry, lag_s=plan.voter_lag_s),
        lag_ms=plan.lag_ms,
        coordinators=plan.coordinators,
        kafka=plan.kafka,
        transactions=_transaction_config(plan),
        sealing=plan.sealing,
        tiering=plan.tiering,
        backup=plan.backup,
        restores=restores,
        queues=plan.queue is not None,
        hands_over=plan.hands_over,
    )


def _transaction_config(plan: Plan) -> TransactionConfig | None:
    if not plan.programs:
        return None
    expiry = {"id_expiration_ms": plan.id_expiration_ms} if plan.id_expiration_ms else {}
    return TransactionConfig(epoch_max=plan.epoch_max, **expiry)


class _Schedule:
    def __init__(self, world: World, plan: Plan) -> None:
        self._world = world
        self._plan = plan
        self._report = Report(plan.seed)
        self.history = History()
        self._invariants = Invariants(world, self.history)
        self._archive = ArchiveChecks(world, self._invariants)
        self._points = Points(world)
        # The bucket and its newest point just before the faults were healed.
        self.remains: tuple[dict[str, bytes], Backup] | None = None
        world.tokens.are_sent = plan.has_policies
        world.events.are_sent = plan.has_events
        world.has_typed_topics = plan.has_typed_topics
        if plan.erases or plan.has_policies:
            world.secrets.topics = {topic.name for topic in plan.topics if not topic.compacted}
        self._keyed = KeyedSends()
        self._findings = Findings(self._invariants.highest_watermark)
        self._operator = Operator(world)
        self._promises = Promises(world, plan.topics)
        self._groups = Groups(world, plan, self._findings)
        self._consumers = Consumers(world, plan)
        self._paused = PausedGroups(world, plan, self._operator)
        self._transactions = Transactions(world, plan, self._invariants, self._findings)
        self._queue = Queue(world, plan)
        self._injector = FaultInjector(
            world,
            plan,
            self._operator,
            self._promises,
            [*self._groups.members, *self._consumers.hosts],
            self._transactions.programs,
            self._queue,
        )
        self._copy_faults = CopyFaults(world, self._strike)
        self._branches = Branches(world)
        self._writers: list[Writer | KafkaWriter | Pushers] = []
        self._readers: list[Reader | KafkaReader] = []
        self._unreplicated = {one.name for one in plan.topics if one.replication_factor == 1}
        if plan.has_wrong_clocks:
            world.settings.expect_wrong_clocks()
        if plan.expires_offsets or plan.keeps_offsets:
            world.settings.expire_offsets(is_explicit=not plan.keeps_offsets)
        if plan.queue and plan.queue.is_protected:
            world.settings.expect_protected_topics()
        world.network.delay_s = plan.delay_s
        disturbed = zip(world.brokers, plan.drift_ppm, plan.sync_s, strict=True)
        for machine, drift_ppm, sync_s in disturbed:
            machine.drift_ppm = drift_ppm
            machine.speed.work_s = sync_s
            if sync_s == SLOW_SYNC_S:
                machine.speed.stopping = 1.0

    def run(self) -> Report:
        """Run the whole schedule."""
        world, report = self._world, self._report
        world.loop.after_event = self._after_event
        world.broker_observers.append(lambda _: self._excuse())
        world.broker_observers.append(self._invariants.broker_starts)
        try:
            self._play()
            self._judge()
        except Violation as violation:
            report.violations.append((violation.name, violation.text))
        except Deadlock as deadlock:
            report.violations.append(("deadlock", str(deadlock)))
        report.violations += self._groups.found
        lossy = {self._name_of(key) for key in self._invariants.excused}
        report.violations += self._findings.violations(lossy)
        report.violations += self._consumers.violations(lossy)
        report.violations += self._paused.violations(lossy)
        report.violations += self._queue.violations(lossy)
        report.violations += world.errors()
        report.events, report.trace = world.loop.events, world.loop.trace
        report.simulated_s = world.loop.now
        report.acknowledged = world.counts.get("acknowledged", 0)
        report.read = world.counts.get("read", 0)
        report.faults = self._injector.struck
        report.counts = {**world.counts, **world.quorum.counts}
        report.branches = self._branches.counts()
        report.story = self._injector.story
        return report

    def _after_event(self, process: Process | None) -> None:
        self._invariants.after_event(process)
        self._consumers.after_event(process)
        self._paused.after_event(process)

    # The phases of a schedule

    def _play(self) -> None:
        world, plan = self._world, self._plan
        start_cluster(world, plan)
        for topic in plan.topics:
            self._operator.create(topic)
        made = self._operator.made
        self._until(lambda: len(made) == len(plan.topics), _SETTLE_S, "no-topics")
        self._queue.configure()
        self._until(lambda: self._queue.is_configured, _SETTLE_S, "no-topics")
        if plan.keeps_offsets:
            self._paused.commit()
            self._until(self._paused.have_committed, _SETTLE_S, "commit-stuck")
            world.run_for(PAUSE_S)
        for fault in plan.faults:
            world.loop.call_in(fault.at, self._strike, fault)
        self._start_clients()
        for share in _REREADS if plan.tiering else ():
            world.loop.call_in(share * plan.lasts_s, self._read_again)
        world.run_for(plan.lasts_s)
        if point := self._points.published:
            self.remains = dict(world.archive.bucket.objects), point.backup
        for writer in self._writers:
            writer.stopping = True
        self._copy_faults.heal()
        self._injector.heal()
        self._transactions.heal()
        self._drain()

    def _strike(self, fault: Fault) -> None:
        if self._copy_faults.defers(fault):
            return
        self._injector.strike(fault)
        self._invariants.corrupt_hosts = self._injector.disks.corrupt_hosts
        self._invariants.bad_disk = self._injector.disks.bad_disk
        self._queue.note_clocks()
        self._excuse()

    def _start_clients(self) -> None:
        self._writers = [self._new_writer(*one) for one in enumerate(self._plan.writers, 1)]
        self._writers += self._queue.writers
        if self._plan.has_pushes:
            self._writers += [Pushers(self._world, self.history, one) for one in self._plan.topics]
        self._add_readers()
        for client in (*self._writers, *self._readers):
            client.start()
        self._groups.start()
        self._consumers.start()
        self._transactions.start()
        self._queue.start()

    def _new_writer(self, number: int, plan: WriterPlan) -> Writer | KafkaWriter:
        topic = self._plan.topics[plan.topic]
        if plan.kafka:
            return KafkaWriter(
                self._world,
                number,
                plan,
                topic,
                history=self.history,
                keyed=self._keyed,
                findings=self._findings,
                acknowledged=self._acknowledged,
            )
        writer = (VariedWriter if self._plan.varies_calls else Writer)(
            self._world,
            self.history,
            number,
            topic.name,
            topic.partitions,
            acks=plan.acks,
            idempotent=plan.idempotent,
            pause_s=plan.pause_s,
            bytes_max=plan.bytes_max,
            linger_in_flight_ms=plan.linger_in_flight_ms,
            acknowledged=self._acknowledged,
        )
        deletes = any(
            fault.kind in ("delete_records", "compact_topic", "erase")
            for fault in self._plan.faults
        )
        writer.records_go = deletes or any(t.compacted or t.retained for t in self._plan.topics)
        return writer

    def _add_readers(self) -> list[Reader | KafkaReader]:
        """Add one more reader for each partition and protocol."""
        grpc, kafka, ledger = Reader, KafkaReader, self._transactions.ledger
        if self._plan.programs:
            grpc, kafka = partial(CommittedReader, ledger), partial(CommittedKafkaReader, ledger)
        kinds = [partial(grpc, self._world, self.history)]
        if self._plan.kafka:
            kinds.append(partial(kafka, self._world, self.history, self._findings))
        before = len(self._readers)
        for topic in self._plan.topics:
            for partition, new_reader in product(range(topic.partitions), kinds):
                self._readers.append(new_reader(len(self._readers) + 1, topic.name, partition))
        return self._readers[before:]

    def _read_again(self) -> None:
        for reader in self._add_readers():
            reader.start()

    def _acknowledged(self, send: Send) -> None:
        if send.offset is not None and self._is_visible(send):
            self._invariants.acknowledge(send.key, send.offset + 1)  # type: ignore[arg-type]

    def _is_visible(self, send: Send) -> bool:
        """Return False if only the leader may have the record so far."""
        return not send.durability.startswith("LEADER") or _topic_of(send) in self._unreplicated

    def _drain(self) -> None:
        self._until(
            lambda: all(writer.stopped for writer in self._writers), _DRAIN_S, "writers-stuck"
        )
        self._settle()
        if self._plan.tiering:
            self._resume_archiving()
        if self._plan.backup and self._invariants.excused:
            keep_forcing_backups(self._world)
        if self._plan.programs:
            self._finish_transactions()
        if self._plan.queue:
            self._finish_queue()
        self._until(self._injector.erasures.are_complete, _ERASURE_S, "erasure-stuck")
        self._until(self._injector.policies.are_complete, _STABLE_S, "policy-stuck")
        self._until(self._injector.schemas.are_complete, _STABLE_S, "registration-stuck")
        self._until(self._injector.events.are_complete, _STABLE_S, "import-stuck")
        if self._plan.sealing:
            self._wait_for_sealing()
        if self._plan.tiering:
            self._until(self._all_archived, _STABLE_S, "archiving-stuck")
        if backup := self._plan.backup:
            is_current = partial(self._points.is_current, self._world.loop.now)
            self._until(is_current, _STABLE_S, "backup-stuck")
        if backup.awaits_cleanup if backup else self._plan.tiering:
            self._until(lambda: not self._garbage(), _STABLE_S, "garbage-stays")
        self._consumers.run_without_faults()
        # A request of the operator can outlast the faults, and may have just moved a leader.
        self._until(self._settled, _DRAIN_S, "not-settled")
        self._read_again()
        for reader in self._readers:
            reader.until = self._end_of(reader.topic, reader.partition)
        self._until(
            lambda: all(reader.finished for reader in self._readers), _DRAIN_S, "readers-stuck"
        )
        if self._plan.has_events:
            self._injector.events.search([topic.name for topic in self._plan.topics])
            self._until(self._injector.events.are_complete, _DRAIN_S, "search-stuck")
        ends = {(reader.topic, reader.partition): reader.until or 0 for reader in self._readers}
        self._until(lambda: self._groups.finished(ends), _DRAIN_S, "group-stuck")
        self._until(lambda: self._consumers.finished(ends), _DRAIN_S, "consumers-stuck")
        self._consumers.outlast_retention()
        lossy = {self._name_of(key) for key in self._invariants.excused}
        self._until(partial(self._paused.have_expired, lossy), _DRAIN_S, "idle-group-stays")

    def _garbage(self) -> list[str]:
        return [key for key in self._archive.garbage() if not self._points.keeps(key)]

    def _wait_for_sealing(self) -> None:
        """A slow disk needs seconds for each segment, so each step forward has a short limit, and
        the whole backlog has a long one."""
        deadline = self._world.loop.now + _SEALING_S
        while not self._all_sealed():
            advances = partial(self._has_sealed_any_of, self._unsealed_segments())
            self._until(advances, min(_STABLE_S, deadline - self._world.loop.now), "sealing-stuck")

    def _has_sealed_any_of(self, segments: set[tuple[str, LogKey, int]]) -> bool:
        return not segments <= self._unsealed_segments() or self._all_sealed()

    def _unsealed_segments(self) -> set[tuple[str, LogKey, int]]:
        """The sealed size is no measure of progress, because evictions reduce it."""
        return {
            (machine.host, key, segment.base_offset)
            for machine in self._world.brokers
            if machine.serves
            for key, replica in machine.app.replicas.by_key.items()
            for segment in replica.log.segments.all
            if not segment.name.is_sealed
        }

    def _all_sealed(self) -> bool:
        """True if the replicas have sealed every record, or none if their topic is compacted."""
        return self._settled() and all(
            replica.log.sealer.sealed_sizes()[1]
            == (replica.log.size_bytes if replica.settings.sealing else 0)
            for machine in self._world.brokers
            if machine.serves
            for replica in machine.app.replicas.by_key.values()
        )

    def _resume_archiving(self) -> None:
        """Conflicts are violations, unless the faults have exceeded a partition's guarantee."""
        self._operator.resume_archiving()
        self._world.loop.call_in(1.0, self._resume_archiving)

    def _all_archived(self) -> bool:
        return self._settled() and all(
            self._archive.is_complete(self._leader_of(topic.name, partition))
            for topic in self._plan.topics
            for partition in range(topic.partitions)
        )

    def _finish_transactions(self) -> None:
        """Wait until the processors have caught up, and no transaction is open (invariant 42). The
        operator must find no hanging transaction unless a partition has lost synced records."""
        transactions = self._transactions
        self._operator.abort_hanging_transactions()
        for programs in (transactions.producers, transactions.processors):
            for program in programs:
                program.stop()
            self._until(
                lambda own=programs: not any(one.running for one in own),
                _STABLE_S,
                "programs-stuck",
            )
            topics = self._plan.topics[: 1 if programs is transactions.producers else None]
            self._until(partial(self._is_stable, topics), _STABLE_S, "stable-offset-stuck")
            self._until(self._all_processed, _STABLE_S, "processors-stuck")
        self._until(self._settled, _DRAIN_S, "not-settled")

    def _finish_queue(self) -> None:
        """Wait until the queue has no work, and begin to read its dead letters."""
        jobs = self._plan.topics[0]
        ends = [self._end_of(jobs.name, number) for number in range(jobs.partitions)]
        limit_s = _DRAIN_S + _DRAIN_S_PER_JOB * sum(ends)
        self._until(partial(self._queue.has_finished, ends), limit_s, "queue-stuck")
        self._until(self._settled, _DRAIN_S, "not-settled")
        self._readers += self._queue.read_dead_letters()

    def _is_stable(self, topics: Sequence[TopicPlan]) -> bool:
        names = {topic.name for topic in topics}
        return self._settled() and all(
            replica.last_stable_offset == replica.state.end_offset
            for machine in self._world.brokers
            if machine.serves
            for replica in machine.app.replicas.by_key.values()
            if replica.state.topic in names and replica.state.role is not Role.IDLE
        )

    def _all_processed(self) -> bool:
        """True once the first readers and the processors have finished the first topic."""
        name = self._plan.topics[0].name
        for reader in self._readers:
            leader = self._leader_of(name, reader.partition) if reader.topic == name else False
            if leader is None or (leader and reader.next_offset < leader.state.high_watermark):
                return False
        return self._transactions.processed_all(self._excuses())

    def _excuses(self) -> Excuses:
        start_offsets = dict(self._operator.deleted_below)
        for topic in self._plan.topics:
            for number in range(topic.partitions if topic.retained else 0):
                place = (topic.name, number)
                retained = self._invariants.start_offsets.get(place, 0)
                start_offsets[place] = max(retained, start_offsets.get(place, 0))
        lossy = self._invariants.excused
        return Excuses(
            start_offsets,
            lost_records=set(map(self._name_of, lossy)),
            lost_markers=set(map(self._name_of, filter(self._promises.may_lose_synced, lossy))),
        )

    def _judge_transactions(self, excuses: Excuses) -> None:
        self._transactions.look()
        self._report.violations += self._transactions.violations(excuses)
        for place in sorted(self._operator.had_hanging - set(excuses.lost_markers)):
            self._report.violations.append(("hanging-transaction", f"in {place}"))

    def _settle(self) -> None:
        """Wait until every partition has a leader and all its replicas agree. Order an unclean
        election where the invariants require one: if replicas left the ISR and the ELR while
        another had the bad disk."""
        end = self._world.loop.now + _UNAIDED_S
        while not self._settled() and self._world.loop.now < end:
            self._world.run_for(_STEP_S)
        for topic_id, name in self._invariants.topic_names.items():
            plan = next((one for one in self._plan.topics if one.name == name), None)
            for number in range(plan.partitions if plan is not None else 0):
                key = (topic_id, number)
                if self._promises.needs_operator(key) and self._leader_of(name, number) is None:
                    self._injector.tell(f"an operator has a leader of {name}-{number} elected")
                    self._promises.operator_elects(key)
                    self._excuse()
                    self._operator.elect_unclean(*key)
        self._until(self._settled, _DRAIN_S, "not-settled")

    def _until(self, condition: Callable[[], bool], limit_s: float, otherwise: str) -> None:
        loop = self._world.loop
        end = loop.now + limit_s
        while not condition():
            if loop.now >= end:
                raise Violation(otherwise, self._state())
            self._world.run_for(_STEP_S)

    def _state(self) -> str:
        lines = [
            f"{machine.host}: {replica.state}"
            for machine in self._world.brokers
            if machine.serves
            for replica in machine.app.replicas.by_key.values()
        ]
        lines += [
            f"reader of {reader.topic}-{reader.partition} at {reader.next_offset} of "
            f"{reader.until}: {reader.last_error}"
            for reader in self._readers
            if not reader.finished
        ]
        serving = [machine for machine in self._world.brokers if machine.serves]
        if serving:
            image = max((one.view.image for one in serving), key=lambda one: one.version)
            lines += [
                f"image: {topic.name}-{state}"
                for topic in image.topics.values()
                for state in topic.partitions
                if state.leader_id is None
            ]
            lines += [f"image: {node}" for node in image.nodes.values() if not node.may_lead]
        lines += [
            f"{machine.host} runs {machine.process.name if machine.running else None}"
            for machine in self._world.machines
        ]
        lines += [
            f"{machine.host} gave up: {machine.gave_up!r}"
            for machine in self._world.machines
            if machine.gave_up is not None
        ]
        if self._plan.tiering:
            lines += [str(machine.app.replicas.context.archiving.partitions) for machine in serving]
            lines += [f"unused: {key}" for key in self._garbage()]
        if self._plan.backup:
            lines += [f"backup: {one.app.backup.progress.error}" for one in serving]
            lines.append(str(self._injector.erasures))
        if self._plan.has_policies:
            lines.append(str(self._injector.policies))
        if self._plan.has_schemas:
            lines.append(str(self._injector.schemas))
        if self._plan.has_events:
            lines.append(str(self._injector.events))
        workloads = (self._groups, self._consumers, self._transactions, self._queue)
        return "\n    ".join([*lines, *map(str, workloads)])

    def _leader_of(self, topic: str, partition: int) -> Any:
        """Return the leader replica according to the newest image, or None if it is not serving
        yet."""
        serving = [machine for machine in self._world.brokers if machine.serves]
        if not serving:
            return None
        image = max((machine.view.image for machine in serving), key=lambda one: one.version)
        found = image.topic(topic)
        if found is None or partition >= len(found.partitions):
            return None
        state = found.partitions[partition]
        for machine in serving:
            replica = machine.app.replicas.by_key.get((found.topic_id, partition))
            if (
                machine.node_id == state.leader_id
                and replica is not None
                and replica.state.role is Role.LEADING
                and replica.state.leader_epoch == state.leader_epoch
            ):
                return replica
        return None

    def _settled(self) -> bool:
        for topic in self._plan.topics:
            for partition in range(topic.partitions):
                replica = self._leader_of(topic.name, partition)
                if replica is None or replica.state.high_watermark != replica.state.end_offset:
                    return False
                # By now all brokers are running and can reach one another (invariant 38).
                if not replica.state.in_sync.committed >= set(replica.state.replicas):
                    return False
        return True

    def _end_of(self, topic: str, partition: int) -> int:
        replica = self._leader_of(topic, partition)
        if replica is None:
            raise Violation("not-settled", self._state())
        return int(replica.state.high_watermark)

    # Final checks

    def _judge(self) -> None:
        self._invariants.look()
        self._invariants.look_at_logs()
        self._invariants.count_unserved_logs()
        self._branches.note("producers_compared", self._invariants.producers_match_logs())
        self._branches.note("14: log cut to agree with its leader", self._invariants.truncations)
        if self._plan.has_pushes:
            locate_pushed_lines(self.history)
        keys: dict[Hashable, LogKey] = {self._name_of(key): key for key in self._promises.keys}
        excused = {
            send
            for send in self.history.sends
            if send.outcome is Outcome.OK and self._promises.excuses(keys[send.key], send)
        }
        excuses = self._excuses()
        if self._plan.programs:
            self._judge_transactions(excuses)
        if self._plan.queue:
            self._report.violations += self._queue.final_violations(excuses.lost_records)
        if self._plan.tiering:
            self._report.violations += self._archive.row_violations(self._offsets_read())
        if self._plan.tiering or self._plan.has_wrong_clocks:
            self._check_start_offsets(excuses)
        if self._plan.backup:
            self._judge_backups(excuses)
        self._report.violations += self._injector.erasures.violations()
        self._report.violations += self._injector.events.violations(
            self.history, excuses.start_offsets, excuses.lost_records
        )
        deleted = {
            send
            for send in self.history.sends
            if send.offset is not None and send.offset < excuses.start_offsets.get(send.key, 0)
        }
        self._count_kept(excused, deleted)
        excused |= deleted
        for send in self.history.sends:
            if send.outcome is Outcome.OK and send not in excused:
                self._groups.look_for(send)
                self._consumers.note_record(send)
        if not self._plan.sealing:  # ``SealedLogs`` has compared every record.
            self._check_compacted_logs(lambda send: self._promises.excuses(keys[send.key], send))
        outdone = {self._name_of(key) for key in self._invariants.excused}
        expectations = Expectations(excused=excused.__contains__, visible=self._is_visible)
        for anomaly in judge(self.history, expectations):
            if anomaly.name in _NEVER_EXCUSED or anomaly.key not in outdone:
                self._report.violations.append((anomaly.name, str(anomaly)))

    def _judge_backups(self, excuses: Excuses) -> None:
        sends = [
            send
            for send in (*self.history.sends, *self._keyed.history.sends)
            if send.offset is not None and self._is_visible(send)
        ]
        ledger = self._transactions.ledger
        verdict = BackupVerdict(self._plan, sends, self._keyed, ledger, excuses)
        self._report.violations += verdict.violations(self._points.committed.values())

    def _check_start_offsets(self, excuses: Excuses) -> None:
        """The history misses a lost prefix if a consumer has read it before."""
        for place, start in self._invariants.start_offsets.items():
            if start > excuses.start_offsets.get(place, 0) and place not in excuses.lost_records:
                self._report.violations.append(("prefix-lost", f"{place} starts at {start}"))

    def _offsets_read(self) -> dict[Hashable, set[int]]:
        read: dict[Hashable, set[int]] = defaultdict(set)
        for place, offsets in self._transactions.ledger.visible.items():
            read[place] |= offsets
        for poll in self.history.polls:
            for place, records in poll.reads.items():
                read[place].update(offset for offset, _ in records)
        return read

    def _check_compacted_logs(self, excused: Callable[[Send], bool]) -> None:
        """Readers only see the leader's log, and compacted logs cannot be compared by batch."""
        sends: dict[Hashable, list[Send]] = defaultdict(list)
        for send in (*self.history.sends, *self._keyed.history.sends):
            sends[send.key].append(send)
        compacted: dict[LogKey, list[tuple[Any, Any]]] = defaultdict(list)
        for machine in self._world.brokers:
            if not machine.serves or machine.host in self._invariants.corrupt_hosts:
                continue
            for key, replica in machine.app.replicas.by_key.items():
                if sends[self._name_of(key)] and replica.online and replica.log.config.compacted:
                    compacted[key].append((machine, replica))
        for key, replicas in compacted.items():
            is_intact = key not in self._invariants.excused
            if not self._plan.programs:
                for text in differing_keys(replicas):
                    raise Violation("replicas-differ-in-key", f"{self._name_of(key)}: {text}")
            own = sends[self._name_of(key)]
            for machine, replica in replicas if is_intact else ():
                for text in missing_records(machine, replica, own, self._keyed, excused):
                    raise Violation("replica-lacks-record", text)

    def _count_kept(self, excused: set[Send], deleted: set[Send]) -> None:
        read = {
            (key, value)
            for poll in self.history.polls
            for key, reads in poll.reads.items()
            for _, value in reads
        }
        for send in self.history.sends:
            if send.outcome is Outcome.OK and send not in deleted:
                kept = self._report.kept.setdefault(send.durability, Kept())
                kept.acknowledged += 1
                if (send.key, send.value) not in read:
                    kept.lost += send not in excused
                    kept.lost_beyond_promise += send in excused

    def _name_of(self, key: tuple[bytes, int]) -> tuple[str, int]:
        return self._invariants.topic_names.get(key[0], ""), key[1]

    def _excuse(self) -> None:
        self._invariants.excused |= self._promises.broken()
        self._groups.excuse({self._name_of(key) for key in self._invariants.excused})


def _topic_of(send: Send) -> str:
    topic, _ = cast("tuple[str, int]", send.key)
    return topic
