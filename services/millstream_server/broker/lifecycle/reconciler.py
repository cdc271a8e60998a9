"""Applies the image to this broker's replicas: which logs exist, and which of them lead.

Changes are collected per partition and applied in groups of up to 200 partitions. A group's logs
are created one after another, and its new leader epochs share one sync. A partition appears only
once in a group, so the newest image is applied, and a log never has two concurrent disk operations.
All brokers use the same order, so a partition's leader and followers are ready at about the same
time. This matters because writes wait for all of them.

Data is never removed just because the metadata lacks it. A log is set aside as deleted only if the
metadata records its topic's deletion, if the broker has seen the reassignment, or if the leader has
confirmed that it has the records. Except in an erasure, it then stays on the disk for a while. If a
partition returns to a log that has missed deletions, the follower finds that log stale, and it is
replaced.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import Any

import structlog

from millstream_metadata.delta import Delta
from millstream_metadata.image import Image, PartitionState, TopicState
from millstream_metadata.topics.topic_config import TopicSettings, settings
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.lifecycle.former_replicas import FormerReplicas
from millstream_server.broker.lifecycle.log_reports import Damage, LogEnd, LogReports
from millstream_server.broker.lifecycle.log_settings import fitted_to_disk, log_config
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replicas.trims import reapply_trims
from millstream_server.broker.replicas.writer_jobs import run_on_writer
from millstream_server.broker.replication.followed_partitions import FollowedPartitions
from millstream_server.broker.resources.jobs import run_job
from millstream_server.broker.state.partition import Partition, Role
from millstream_server.broker.state.staleness import Staleness
from millstream_server.runtime.system.interfaces import Executor
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.epochs import EpochEnd
from millstream_server.storage.model.errors import LogDamagedError, StorageError

_log = structlog.get_logger()
# Precedes every leader epoch, because an erasure cannot wait for the next election.
_ANY_EPOCH = -1
# The number of partitions that are processed together. It is large enough to share syncs, and small
# enough that the first partitions are served soon.
_TOGETHER = 200
_Key = tuple[bytes, int]


class Reconciler:
    """Opens, leads, follows, repairs and deletes replicas. Only disk work runs off the event
    loop."""

    def __init__(
        self,
        replicas: Replicas,
        upkeep: Executor,
        followed: FollowedPartitions,
        reports: LogReports,
        former: FormerReplicas,
        *,
        on_led: Callable[[_Key], None],
    ) -> None:
        """``on_led`` is called when this broker becomes a partition's leader, and whenever a
        partition that it leads changes."""
        self._replicas = replicas
        self._context = replicas.context
        self._followed = followed
        self._reports = reports
        self._former = former
        self._on_led = on_led
        self._upkeep = upkeep
        self._node_id = replicas.context.node_id
        # The partitions to reconcile, in the order in which they changed.
        self._changed: dict[_Key, None] = {}
        self._removed: list[TopicState] = []
        # Partitions whose local log is corrupt, each with its partition epoch at the detection.
        self._damage_met: dict[_Key, int] = {}
        # Partitions whose local log the image has listed as corrupt, until the log is repaired.
        self._damage_known: dict[_Key, None] = {}
        # Former replicas whose logs remain, each with the last leader epoch in which it was served.
        self._unassigned: dict[_Key, int] = {}
        # Work to retry. ``_failed`` has the partitions that failed unexpectedly, or could not open
        # their log or begin an epoch, for example on a full disk. ``_undeleted`` has the deleted
        # topics whose logs could not be set aside.
        self._failed: dict[_Key, None] = {}
        self._undeleted: dict[bytes, TopicState] = {}
        self._wake = asyncio.Event()
        self._orphans_reported = False
        self._default_retention = self._context.cluster.retention.topic_configs

    def image_changed(self, delta: Delta) -> None:
        """Queue the partitions that a delta affects. The cluster calls this for every new image."""
        self.follow_default_retention()
        touched = set(delta.changed_partitions)
        if self._node_id in delta.changed_node_ids:
            for topic, state in delta.image.partitions_of_node(self._node_id):
                touched.add((topic.topic_id, state.number))
            touched.update(self.orphans())
        for topic_id in delta.changed_topic_ids:
            before = delta.previous.topics.get(topic_id)
            topic = delta.image.topics[topic_id]
            if delta.reset or before is None or before.configs != topic.configs:
                keys = ((topic_id, number) for number in range(len(topic.partitions)))
                touched.update(key for key in keys if key in self._replicas.by_key)
        for topic in delta.removed_topics:
            if delta.reset:  # a topic's absence from a full image does not prove a deletion
                touched.update(key for key in self._replicas.by_key if key[0] == topic.topic_id)
            else:
                self._removed.append(topic)
        if erased := self._erased_topic_ids():
            touched.update(key for key in self.orphans() if key[0] in erased)
        self._changed.update(dict.fromkeys(sorted(touched)))
        self._wake.set()

    def _erased_topic_ids(self) -> set[bytes]:
        pending = self.image.backups.pending_erasures()
        return {topic_id for erasure in pending for topic_id in erasure.topic_ids}

    def follow_default_retention(self) -> None:
        """Reconfigure the logs if the default retention has changed. Open logs change immediately,
        so that the next retention check cannot use a lower value."""
        retention = self._context.cluster.retention.topic_configs
        if retention == self._default_retention:
            return
        self._default_retention = retention
        for topic, state in self.image.partitions_of_node(self._node_id):
            key = (topic.topic_id, state.number)
            if (replica := self._replicas.by_key.get(key)) is not None:
                self._configure(replica, topic)
            else:  # The log may be opening with the former value.
                self._changed[key] = None
        self._wake.set()

    def _log_failed(self, replica: Replica) -> None:
        self.queue(replica.log.key)

    def queue(self, key: _Key) -> None:
        """Have a partition reconciled again."""
        self._changed[key] = None
        self._wake.set()

    def release(self, log: Log) -> None:
        """Treat a former replica whose records the leader has like one that was seen to move."""
        self._unassigned.setdefault(log.key, log.epochs.latest or 0)
        if log.key.topic_id in self._erased_topic_ids():
            self._unassigned[log.key] = _ANY_EPOCH
        self.queue(log.key)

    def try_again(self) -> None:
        """Retry the operations that failed, since the disk may have free space now."""
        if self._failed or self._undeleted:
            self._changed.update(self._failed)
            self._removed.extend(self._undeleted.values())
            self._wake.set()

    async def run(self) -> None:
        """Apply the queued changes until the task is cancelled."""
        try:
            await self._apply_changes()
        except asyncio.CancelledError:
            await self._context.backups.stop_restores()
            raise

    async def _apply_changes(self) -> None:
        while True:
            for _ in range(len(self._removed)):
                await self._delete(self._removed.pop(0))
            while some := self._take_some():
                await self._create_logs(some)
                await asyncio.gather(*map(self._try_to_align, some))
            self._report_orphans()
            await self._wake.wait()
            self._wake.clear()

    def _take_some(self) -> list[_Key]:
        some = list(islice(self._changed, _TOGETHER))
        for key in some:
            del self._changed[key]
        self._replicas.opening = len(self._changed)
        return some

    async def _create_logs(self, keys: Sequence[_Key]) -> None:
        """Create all missing logs in one job, because a job's overhead exceeds the cost of creating
        a log. Errors are ignored here: they occur again, and are logged, when the partition is
        opened."""
        if self._context.disk.offline is not None or not self._registered():
            return
        directory = self._context.directory
        missing = []
        for key in keys:
            topic = self.image.topics.get(key[0])
            state = self.image.partition(*key)
            if topic is None or state is None or self._node_id not in state.replicas:
                continue
            if key not in directory.logs and key not in self.image.backups.sources:
                with suppress(Exception):
                    missing.append((key, self._log_config(topic, state)))

        def create() -> None:
            for key, config in missing:
                with suppress(Exception):
                    directory.create_log(*key, config)

        if missing:
            await run_job(self._upkeep, create)

    async def _try_to_align(self, key: _Key) -> None:
        try:
            await self._align(key)
            self._failed.pop(key, None)
        except StorageError as error:
            self._storage_failed(key, error)
        except Exception:  # noqa: BLE001
            # One partition that cannot be served must not stop all the others.
            if key not in self._failed:
                _log.exception("partition cannot be served", **self._log_fields(key))
            self._failed[key] = None

    def _log_fields(self, key: _Key) -> dict[str, Any]:
        """Return the topic and partition as fields for a log line. A deleted topic is shown by
        id."""
        topic = self.image.topics.get(key[0])
        return {"topic": topic.name if topic is not None else key[0].hex(), "partition": key[1]}

    @property
    def image(self) -> Image:
        """The newest image."""
        return self._context.cluster.image

    def _registered(self) -> bool:
        """Return True if the image has this broker's current, unfenced registration (invariant 3,
        node sessions)."""
        node = self.image.node(self._node_id)
        epoch = self._context.cluster.node_epoch
        return node is not None and epoch > 0 and node.epoch == epoch and not node.fenced

    async def _align(self, key: _Key) -> None:
        topic = self.image.topics.get(key[0])
        state = self.image.partition(*key)
        replica = self._replicas.by_key.get(key)
        if topic is None or state is None or self._node_id not in state.replicas:
            if replica is not None:
                self._unassigned[key] = replica.state.leader_epoch
                self._drop(replica)
            # Before the registration, the image may be older than the log.
            if self._registered():
                await self._align_unassigned(key)
            return
        self._unassigned.pop(key, None)
        if self._context.disk.offline is not None or not self._registered():
            if replica is not None and state.leader_id != self._node_id:
                self._follow(replica, state)
            if replica is not None and isinstance(replica.log.failure, LogDamagedError):
                await self._mark(key)
            return
        if replica is None:
            if self._awaits_seed(topic, state):
                return
            replica = await self._open(topic, state)
        else:
            self._configure(replica, topic)
        if not isinstance(replica.log.failure, LogDamagedError):
            self._damage_met.pop(key, None)
        staleness, replica.staleness = replica.staleness, None
        if self._may_truncate(key, state):
            replica = await self._truncate_corrupt(replica, topic, state)
        elif isinstance(replica.log.failure, LogDamagedError):
            if (replica := await self._repair(replica, topic, state)) is None:
                return
        elif staleness is not None and staleness.allows_replacing(state, self._node_id):
            replica = await self._replace_stale(replica, topic, state, staleness)
        elif self._node_id in state.last_known_elr and state.leader_id is None:
            # The controller elects the longest log after all of the last ISR and ELR members have
            # reported (invariant 7, unclean restarts).
            log = replica.log
            end = LogEnd(log.epochs.latest or 0, log.synced_end_offset)
            self._reports.recovered(key, end)
        if state.leader_id == self._node_id:
            await self._lead(replica, state)
        else:
            self._follow(replica, state)

    async def _align_unassigned(self, key: _Key) -> None:
        log = self._context.directory.logs.get(key)
        if log is None:
            self._unassigned.pop(key, None)
        elif self._is_deleted(key) or self._has_moved(key):
            await self._delete_unassigned(key)
        elif key[0] in self._erased_topic_ids():
            await self._align_erased(log)
        elif key not in self._unassigned:
            self._former.compare(log)

    async def _align_erased(self, log: Log) -> None:
        """An erasure waits until a former replica is gone. It has scanned only the leader's log, so
        a log with other records becomes a *.damaged folder."""
        key = log.key
        if key.topic_id not in self.image.topics:  # The erasure has found it among deleted topics.
            await self._delete_unassigned(key)
        elif self._former.is_kept(log) or self.image.partition(*key) is None:
            directory = self._context.directory
            await run_job(self._upkeep, partial(directory.set_aside_log, *key, damaged=True))
            self._unassigned.pop(key, None)
            _log.warning("log of a former replica renamed to *.damaged", **self._log_fields(key))
        elif self._unassigned.get(key) != _ANY_EPOCH:
            self._former.compare(log)

    def _is_deleted(self, key: _Key) -> bool:
        """Return True if the image lists a partition's topic among the last deleted topics."""
        return any(topic.topic_id == key[0] for topic in self.image.backups.former_topics)

    def _has_moved(self, key: _Key) -> bool:
        """Return True if other brokers serve a former replica's partition in a later leader epoch.

        Within one epoch, as after a cancelled reassignment, the replica could be assigned again and
        join the ISR on the basis of its earlier fetches.
        """
        state = self.image.partition(*key)
        served_epoch = self._unassigned.get(key)
        if state is None or served_epoch is None or state.leader_id is None:
            return False
        return state.leader_epoch > served_epoch and len(state.isr) >= state.min_isr

    async def _delete_unassigned(self, key: _Key) -> None:
        if await run_job(self._upkeep, partial(self._context.directory.set_aside_log, *key)):
            _log.info("log of a former replica moved to the trash", **self._log_fields(key))
        self._unassigned.pop(key, None)

    def _awaits_seed(self, topic: TopicState, state: PartitionState) -> bool:
        """Begin to restore a replica that has a restore source. Return True if its log cannot be
        opened yet, in which case the restorer queues the partition later."""
        key = (topic.topic_id, state.number)
        backups = self._context.backups
        return backups.may_restore(key) and backups.awaits_seed(key, self._log_config(topic, state))

    async def _mark(self, key: _Key) -> None:
        """Mark the log as corrupt on the disk, in case the process exits before the repair is
        complete. Raises StorageError."""
        await run_job(self._upkeep, partial(self._context.directory.mark_damaged_log, *key))

    async def _repair(
        self, replica: Replica, topic: TopicState, state: PartitionState
    ) -> Replica | None:
        """Repair a corrupt log. It never leads and is not truncated (invariant 34, recovery)."""
        try:
            await self._mark((topic.topic_id, state.number))
        except StorageError:  # writing the marker is retried later
            await self._leave_damaged(replica, topic, state)
            raise
        return await self._leave_damaged(replica, topic, state)

    async def _leave_damaged(
        self, replica: Replica, topic: TopicState, state: PartitionState
    ) -> Replica | None:
        """Have a corrupt replica removed from the ISR and the ELR. Once the image shows this, set
        its log aside and replicate the partition again. Return None if it must first be seeded.

        The corruption is reported even if the replica is in neither set, because its leader may be
        proposing to add it to the ISR on the basis of its old log. The report increments the
        partition epoch, so the controller rejects such a proposal.
        """
        own = replica.state
        key = (own.topic_id, own.number)
        met_at = self._damage_met.setdefault(key, state.partition_epoch)
        electable = (*state.isr, *state.elr, *state.last_known_elr)
        is_electable = self._node_id in electable or self._node_id == state.leader_id
        if state.leader_id is None and not is_electable:
            # This log may be the last one, so an operator decides (invariant 5, clean elections).
            return replica
        if is_electable or state.partition_epoch == met_at:
            damage = Damage(state.partition_epoch, str(replica.log.failure))
            self._reports.damaged(key, damage)
            return replica
        self._drop(replica)
        # Keep the epoch in case the next step fails. The retry needs no new report, because the
        # leader can no longer propose this replica.
        self._damage_met[key] = met_at
        await run_job(
            self._upkeep, partial(self._context.directory.set_aside_log, *key, damaged=True)
        )
        del self._damage_met[key]
        _log.warning(
            "corrupt log moved aside, replicating from the leader", **self._log_fields(key)
        )
        return None if self._awaits_seed(topic, state) else await self._open(topic, state)

    async def _replace_stale(
        self, replica: Replica, topic: TopicState, state: PartitionState, staleness: Staleness
    ) -> Replica:
        """Set a stale log aside, and open an empty one (invariant 64, missed deletions)."""
        key = (topic.topic_id, state.number)
        is_kept = staleness.may_be_last_copy(state)
        self._drop(replica)
        # The new log has the same path, so no job of the old one may be left on the writer.
        await run_on_writer(self._context.writer, replica.log, lambda: None)
        await run_job(
            self._upkeep, partial(self._context.directory.set_aside_log, *key, damaged=is_kept)
        )
        fields = {**self._log_fields(key), "reason": staleness.reason}
        if is_kept:
            _log.warning(
                "stale log renamed to *.damaged because it may be the last copy of its records, "
                "replicating from the leader; check that no record is missing, and delete that "
                "folder once the ISR is complete",
                **fields,
            )
        else:
            _log.info("stale log moved to the trash, replicating from the leader", **fields)
        return await self._open(topic, state)

    def _may_truncate(self, key: _Key, state: PartitionState) -> bool:
        """Return True if this replica was elected although the image listed its log as corrupt.
        Only an operator can order that, by naming the replica (invariant 5, clean elections, and
        invariant 34, recovery)."""
        if self._node_id in state.damaged:
            self._damage_known[key] = None
            return False
        if state.leader_id == self._node_id and state.recovering:
            return key in self._damage_known
        self._damage_known.pop(key, None)
        return False

    async def _truncate_corrupt(
        self, replica: Replica, topic: TopicState, state: PartitionState
    ) -> Replica:
        """Truncate the log where the corruption starts, and reopen the intact part."""
        key = (topic.topic_id, state.number)
        error = str(replica.log.failure or "no corruption was detected since the broker started")
        pointer = self.image.archive.pointer(*key)
        archived = None
        if pointer is not None and pointer.segment_count and replica.settings.tiering:
            archived = EpochEnd(pointer.last_epoch, pointer.end_offset)
        log, damaged_folder = await run_job(
            self._upkeep, partial(self._context.directory.truncate_corrupt_log, *key, archived)
        )
        fields = self._log_fields(key)
        fields.update(reason=error, start_offset=log.start_offset, end_offset=log.end_offset)
        if damaged_folder:
            _log.error(
                "corrupt log truncated at an operator's request, the removed files were set aside",
                **fields,
                path=damaged_folder,
            )
        else:
            _log.warning("log reopened at an operator's request, no file was removed", **fields)
        self._damage_known.pop(key, None)
        self._drop(replica)
        return await self._open(topic, state)

    def _settings(self, topic: TopicState) -> TopicSettings:
        config = self._context.config
        defaults = {**config.topic_defaults, **self._default_retention}
        is_log_topic = not topic.internal and config.log_topics.includes(topic.name)
        return settings(topic.configs, defaults, is_log_topic=is_log_topic)

    def _log_config(self, topic: TopicState, state: PartitionState) -> LogConfig:
        context = self._context
        chosen = self._settings(topic)
        config = log_config(context.config.log_defaults, chosen, topic, state)
        if chosen.sealing:
            return fitted_to_disk(config, context.disk.total_bytes, context.config.disk_bytes_max)
        return config

    async def _open(self, topic: TopicState, state: PartitionState) -> Replica:
        chosen = self._settings(topic)
        config = self._log_config(topic, state)
        directory = self._context.directory
        key = (topic.topic_id, state.number)
        log = directory.logs.get(key)
        if log is None:
            log = await run_job(self._upkeep, partial(directory.create_log, *key, config))
        else:
            log.configure(config)
        if isinstance(log.failure, LogDamagedError):
            _log.error("log is offline", **self._log_fields(key), reason=str(log.failure))
        replica = Replica(
            Partition(topic.topic_id, topic.name, state.number, self._node_id),
            log,
            chosen,
            self._context.counters.topic(topic.name),
            self._context,
            on_log_failed=self._log_failed,
        )
        replica.internal = topic.internal
        # Until the replica leads or follows, its responses use the image's newest epochs.
        replica.state.resign(state)
        self._replicas.by_key[key] = replica
        if log.retention.has_deleted_offsets:  # A restart may have interrupted a trim.
            self._context.directory.retention_due.add(log.key)
        return replica

    def _configure(self, replica: Replica, topic: TopicState) -> None:
        config = self._log_config(topic, topic.partitions[replica.state.number])
        if config != replica.log.config:
            replica.log.configure(config)
            self._context.directory.retention_due.add(replica.log.key)
        replica.settings = self._settings(topic)

    async def _lead(self, replica: Replica, state: PartitionState) -> None:
        own = replica.state
        if replica.log.failure is not None:
            return
        # If the role is still STARTING, an earlier attempt to begin the epoch failed on the disk.
        if own.role is Role.LEADING and own.leader_epoch == state.leader_epoch:
            replica.deliver(own.update(state))
            self._sync_if_behind(replica)
            self._on_led((own.topic_id, own.number))
            return
        log = replica.log
        self._followed.leave((own.topic_id, own.number))
        replica.deliver(own.elect(state, log.end_offset, log.synced_end_offset))
        if any(trim.start_offset > log.start_offset for trim in state.trims):
            await run_on_writer(self._context.writer, log, partial(reapply_trims, log, state.trims))
        begun: asyncio.Future[tuple[int | None, StorageError | None]] = (
            asyncio.get_running_loop().create_future()
        )

        def done(start_offset: int | None, error: StorageError | None) -> None:
            if not begun.done():  # else the broker is stopping
                begun.set_result((start_offset, error))

        self._context.writer.begin_epoch(log, state.leader_epoch, done)
        start_offset, error = await begun
        if error is not None:
            raise error
        assert start_offset is not None
        # Only now has the writer finished the follower's jobs, which may store a horizon.
        if log.cleaner.checkpoint.horizon > log.end_offset:
            # An unclean election has ended this replica's catch-up. New records get those offsets.
            lower = partial(log.cleaner.set_horizon, log.end_offset)
            await run_on_writer(self._context.writer, log, lower)
        if state.possible_loss and log.config.compacted:
            # The followers will set their logs aside, so this log may be the only one.
            await run_on_writer(self._context.writer, log, log.flush)
            note = partial(log.cleaner.set_loss_epoch, state.leader_epoch)
            await run_on_writer(self._context.writer, log, note)
        ends = log.end_offset, log.synced_end_offset
        markers = [
            producer.marker.offset for producer in log.producers.transactional() if producer.marker
        ]
        replica.deliver(own.begin_epoch(state.leader_epoch, start_offset, *ends, markers))
        self._sync_if_behind(replica)
        self._on_led((own.topic_id, own.number))
        _log.info(
            "became the leader of a partition",
            topic=own.topic,
            partition=own.number,
            leader_epoch=own.leader_epoch,
            end_offset=own.end_offset,
        )

    def _sync_if_behind(self, replica: Replica) -> None:
        """In fsync mode, sync any earlier writes so that they count (invariant 10, the high
        watermark)."""
        log = replica.log
        own = replica.state
        if not own.fsync:
            return
        # Records that were synced in the background before the mode became fsync count at once.
        replica.deliver(own.written(log.written_end_offset, log.synced_end_offset))
        if log.synced_end_offset >= log.end_offset:
            return

        def synced(_: object, error: StorageError | None) -> None:
            if error is not None:
                replica.note_failure(error)
            elif own.leading:
                replica.deliver(own.written(log.written_end_offset, log.synced_end_offset))

        self._context.writer.run(log, log.flush, synced)

    def _follow(self, replica: Replica, state: PartitionState) -> None:
        own = replica.state
        led = own.role in (Role.LEADING, Role.STARTING)
        if state.leader_id is not None:
            replica.deliver(own.follow(state))
            self._followed.follow(replica, state)
        else:
            replica.deliver(own.resign(state))
            self._followed.leave((own.topic_id, own.number))
        if led:
            _log.info("no longer the leader of a partition", topic=own.topic, partition=own.number)
        try:
            # Consumers that read from the former leader should look for the nearest replica again.
            if led:
                replica.check_readable()
            elif replica.readers:
                replica.check_fetchable(None)
        except ServiceError as error:
            replica.lose_readers(error)

    def _drop(self, replica: Replica) -> None:
        """Stop serving a partition. Its data stays on the disk."""
        own = replica.state
        key = (own.topic_id, own.number)
        self._replicas.by_key.pop(key, None)
        self._damage_met.pop(key, None)
        self._followed.leave(key)
        replica.deliver(own.resign(None))
        replica.lose_readers(
            ServiceError(Reason.UNKNOWN_TOPIC, "the topic or partition is no longer on this broker")
        )

    async def _delete(self, topic: TopicState) -> None:
        """Set aside the logs of a deleted topic. Their files are removed after a delay."""
        known = self._undeleted.pop(topic.topic_id, None) is not None
        for number in range(len(topic.partitions)):
            key = (topic.topic_id, number)
            self._unassigned.pop(key, None)
            replica = self._replicas.by_key.get(key)
            if replica is not None:
                self._drop(replica)
            if key not in self._context.directory.logs:
                continue
            try:
                await run_job(self._upkeep, partial(self._context.directory.set_aside_log, *key))
            except StorageError as error:
                if not known:
                    _log.error(
                        "cannot move the log of a deleted topic to the trash",
                        topic=topic.name,
                        reason=str(error),
                    )
                self._undeleted[topic.topic_id] = topic
                continue
            _log.info(
                "log of a deleted topic moved to the trash", topic=topic.name, partition=number
            )
        if self._context.directory.offline_reason is not None:
            self._context.disk.go_offline(self._context.directory.offline_reason)
        if topic.name not in self.image.topic_ids:  # otherwise a new topic already has this name
            self._context.counters.topics.pop(topic.name, None)

    def _storage_failed(self, key: _Key, error: StorageError) -> None:
        replica = self._replicas.by_key.get(key)
        if key not in self._failed:
            _log.error("partition cannot be served", **self._log_fields(key), reason=str(error))
        self._failed[key] = None
        if replica is not None:
            replica.note_failure(error)
            return
        # Record the disk failure, so that other brokers can take over the leadership.
        refused = self._context.disk.note_refusal(error)
        if not refused and self._context.directory.offline_reason is not None:
            self._context.disk.go_offline(self._context.directory.offline_reason)

    def _report_orphans(self) -> None:
        if self._orphans_reported or not self._registered():
            return
        self._orphans_reported = True
        for topic_id, number in self.orphans():
            if self.image.partition(topic_id, number) is not None:
                continue
            _log.warning(
                "log of an unknown partition is kept but not served",
                topic_id=topic_id.hex(),
                partition=number,
            )

    def orphans(self) -> list[_Key]:
        """Return the logs of partitions that the image lacks, or does not assign to this broker."""
        image = self.image
        node_id = self._node_id
        return [
            log.key
            for log in self._context.directory.all_logs()
            if (state := image.partition(*log.key)) is None or node_id not in state.replicas
        ]
