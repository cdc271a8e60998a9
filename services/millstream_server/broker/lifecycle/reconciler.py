"""Brings the replicas in line with the image: which logs exist here, and which are led.

Changes are collected by the partitions they touch and worked off some hundred at a time: their logs
are made one after another, and their epochs begin with one sync. No partition is among them twice,
so that the newest image counts and the disk is never asked for two things of one log at once. All
brokers keep the same order, so leader and followers of a partition are ready at about the same
time: writes wait for all of them. Data is never removed because the metadata lacks it: only a
deletion that was seen as such takes a log out of use, and what was set aside stays on the disk for
a while.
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
from millstream_metadata.topic_config import TopicSettings, settings
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.lifecycle.log_reports import Damage, LogEnd, LogReports
from millstream_server.broker.lifecycle.log_settings import log_config
from millstream_server.broker.replicas.jobs import run_job
from millstream_server.broker.replicas.partition import Partition, Role
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replication.followed_partitions import FollowedPartitions
from millstream_server.runtime.system.interfaces import Executor
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.errors import LogDamagedError, StorageError

_log = structlog.get_logger()
# Partitions worked on at once: enough to share syncs, few enough to serve the first ones soon.
_TOGETHER = 200
_Key = tuple[bytes, int]


class Reconciler:
    """Everything runs on the event loop but disk work."""

    def __init__(
        self,
        replicas: Replicas,
        upkeep: Executor,
        followed: FollowedPartitions,
        reports: LogReports,
        *,
        on_led: Callable[[_Key], None],
    ) -> None:
        """``on_led`` is called for every partition that is led here from now on, or that still is
        when something else about it changed."""
        self._replicas = replicas
        self._context = replicas.context
        self._followed = followed
        self._reports = reports
        self._on_led = on_led
        self._upkeep, self._node_id = upkeep, replicas.context.node_id
        # In the order in which they changed.
        self._changed: dict[_Key, None] = {}
        self._removed: list[TopicState] = []
        # Partitions with rot in the log here, and their epochs when it was met.
        self._damage_met: dict[_Key, int] = {}
        # Partitions whose damaged log here the image knows of, until it is sound again.
        self._damage_known: dict[_Key, None] = {}
        # Partitions that the disk refused to open or to begin an epoch in, for example for lack of
        # space, or that failed unexpectedly; and deleted topics whose logs were not set aside.
        self._refused: dict[_Key, None] = {}
        self._undeleted: dict[bytes, TopicState] = {}
        self._wake = asyncio.Event()
        self._orphans_reported = False

    def image_changed(self, delta: Delta) -> None:
        """Note what a step of the image touches. A subscriber of the cluster."""
        touched = set(delta.changed_partitions)
        if self._node_id in delta.changed_node_ids:
            for topic, state in delta.image.partitions_of_node(self._node_id):
                touched.add((topic.topic_id, state.number))
        for topic_id in delta.changed_topic_ids:
            before, topic = delta.previous.topics.get(topic_id), delta.image.topics[topic_id]
            if delta.reset or before is None or before.configs != topic.configs:
                keys = ((topic_id, number) for number in range(len(topic.partitions)))
                touched.update(key for key in keys if key in self._replicas.by_key)
        for topic in delta.removed_topics:
            if delta.reset:  # the image lacks it; that alone is no deletion
                touched.update(key for key in self._replicas.by_key if key[0] == topic.topic_id)
            else:
                self._removed.append(topic)
        self._changed.update(dict.fromkeys(sorted(touched)))
        self._wake.set()

    def _log_failed(self, replica: Replica) -> None:
        self._changed[replica.state.topic_id, replica.state.number] = None
        self._wake.set()

    def try_again(self) -> None:
        """Try again what the disk refused; there may be space now."""
        if self._refused or self._undeleted:
            self._changed.update(self._refused)
            self._removed.extend(self._undeleted.values())
            self._wake.set()

    async def run(self) -> None:
        """Work off what changed, until cancelled."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            removed, self._removed = self._removed, []
            for topic in removed:
                await self._delete(topic)
            while some := self._take_some():
                await self._make_logs(some)
                await asyncio.gather(*map(self._try_to_align, some))
            self._report_orphans()

    def _take_some(self) -> list[_Key]:
        some = list(islice(self._changed, _TOGETHER))
        for key in some:
            del self._changed[key]
        self._replicas.opening = len(self._changed)
        return some

    async def _make_logs(self, keys: Sequence[_Key]) -> None:
        """Make the logs that are missing as one job: a job for each costs more than its log.
        What fails here fails again, and is logged, when the partition is opened."""
        if self._context.disk.offline is not None or not self._registered():
            return
        directory = self._context.directory
        missing = []
        for key in keys:
            topic, state = self.image.topics.get(key[0]), self.image.partition(*key)
            if topic is None or state is None or self._node_id not in state.replicas:
                continue
            if key not in directory.logs:
                with suppress(Exception):
                    missing.append((key, self._log_config(topic, state)))

        def make() -> None:
            for key, config in missing:
                with suppress(Exception):
                    directory.create_log(*key, config)

        if missing:
            await run_job(self._upkeep, make)

    async def _try_to_align(self, key: _Key) -> None:
        try:
            await self._align(key)
            self._refused.pop(key, None)
        except StorageError as error:
            self._storage_failed(key, error)
        except Exception:  # noqa: BLE001
            # One partition that cannot be served must not stop all the others.
            if key not in self._refused:
                _log.exception("partition cannot be served", **self._place(key))
            self._refused[key] = None

    def _place(self, key: _Key) -> dict[str, Any]:
        """Topic and partition as log lines name them; the id of a topic that is gone."""
        topic = self.image.topics.get(key[0])
        return {"topic": topic.name if topic is not None else key[0].hex(), "partition": key[1]}

    @property
    def image(self) -> Image:
        """The newest image."""
        return self._context.cluster.image

    def _registered(self) -> bool:
        """True once the image holds this broker's own registration (invariant 3)."""
        node = self.image.node(self._node_id)
        epoch = self._context.cluster.node_epoch
        return node is not None and epoch > 0 and node.epoch == epoch and not node.fenced

    async def _align(self, key: _Key) -> None:
        topic = self.image.topics.get(key[0])
        state = self.image.partition(*key)
        replica = self._replicas.by_key.get(key)
        if topic is None or state is None or self._node_id not in state.replicas:
            if replica is not None:
                self._drop(replica)
            return
        if self._context.disk.offline is not None or not self._registered():
            if replica is not None and state.leader_id != self._node_id:
                self._follow(replica, state)
            if replica is not None and isinstance(replica.log.failure, LogDamagedError):
                await self._mark(key)
            return
        if replica is None:
            replica = await self._open(topic, state)
        else:
            self._configure(replica, topic)
        if not isinstance(replica.log.failure, LogDamagedError):
            self._damage_met.pop(key, None)
        if self._may_cut(key, state):
            replica = await self._cut_damage(replica, topic, state)
        elif isinstance(replica.log.failure, LogDamagedError):
            replica = await self._repair(replica, topic, state)
        elif self._node_id in state.last_known_elr and state.leader_id is None:
            # The longest log is elected once all that lost their place have reported (invariant 7).
            log = replica.log
            end = LogEnd(log.epochs.latest or 0, log.synced_end_offset)
            self._reports.recovered(key, end)
        if state.leader_id == self._node_id:
            await self._lead(replica, state)
        else:
            self._follow(replica, state)

    async def _mark(self, key: _Key) -> None:
        """Mark the damage on the disk, in case the process ends before the repair is done. Raises
        StorageError."""
        await run_job(self._upkeep, partial(self._context.directory.mark_damaged_log, *key))

    async def _repair(self, replica: Replica, topic: TopicState, state: PartitionState) -> Replica:
        """Repair a log in which rot was found: it never leads and is never cut (invariant 34)."""
        try:
            await self._mark((topic.topic_id, state.number))
        except StorageError:  # the disk is asked again
            await self._leave_damaged(replica, topic, state)
            raise
        return await self._leave_damaged(replica, topic, state)

    async def _leave_damaged(
        self, replica: Replica, topic: TopicState, state: PartitionState
    ) -> Replica:
        """First the replica leaves every set, so that it no longer counts; then its log is set
        aside and copied again.

        A replica that is in no set may be proposed by its leader at this moment, because of what
        this log was before. The report makes the partition epoch go up, so such a proposal is
        refused.
        """
        own = replica.state
        key = (own.topic_id, own.number)
        met_at = self._damage_met.setdefault(key, state.partition_epoch)
        places = (*state.isr, *state.elr, *state.last_known_elr)
        has_place = self._node_id in places or self._node_id == state.leader_id
        if state.leader_id is None and not has_place:
            return replica  # it may be all that is left: the operator decides (invariant 5)
        if has_place or state.partition_epoch == met_at:
            damage = Damage(state.partition_epoch, str(replica.log.failure))
            self._reports.damaged(key, damage)
            return replica
        self._drop(replica)
        self._damage_met[key] = met_at  # in case the disk refuses: it cannot be proposed any more
        await run_job(
            self._upkeep, partial(self._context.directory.set_aside_log, *key, damaged=True)
        )
        del self._damage_met[key]
        _log.warning("damaged log set aside, copying from the leader", **self._place(key))
        return await self._open(topic, state)

    def _may_cut(self, key: _Key, state: PartitionState) -> bool:
        """True if this replica was elected although the image knew of damage in its log: only an
        operator can have ordered that, by naming it (invariants 5 and 34)."""
        if self._node_id in state.damaged:
            self._damage_known[key] = None
            return False
        if state.leader_id == self._node_id and state.recovering:
            return key in self._damage_known
        self._damage_known.pop(key, None)
        return False

    async def _cut_damage(
        self, replica: Replica, topic: TopicState, state: PartitionState
    ) -> Replica:
        """Cut the log where the damage begins, and take up what is sound."""
        key = (topic.topic_id, state.number)
        error = str(replica.log.failure or "no corruption was detected since the broker started")
        log = await run_job(self._upkeep, partial(self._context.directory.cut_damaged_log, *key))
        _log.error(
            "damaged log cut by an operator's order, what was behind the damage is lost",
            **self._place(key),
            reason=error,
            start_offset=log.start_offset,
            end_offset=log.end_offset,
        )
        self._damage_known.pop(key, None)
        self._drop(replica)
        return await self._open(topic, state)

    def _settings(self, topic: TopicState) -> TopicSettings:
        return settings(topic.configs, self._context.config.topic_defaults)

    def _log_config(self, topic: TopicState, state: PartitionState) -> LogConfig:
        return log_config(self._context.config.log_defaults, self._settings(topic), topic, state)

    async def _open(self, topic: TopicState, state: PartitionState) -> Replica:
        chosen, config = self._settings(topic), self._log_config(topic, state)
        directory = self._context.directory
        key = (topic.topic_id, state.number)
        log = directory.logs.get(key)
        if log is None:
            log = await run_job(self._upkeep, partial(directory.create_log, *key, config))
        else:
            log.configure(config)
        replica = Replica(
            Partition(topic.topic_id, topic.name, state.number, self._node_id),
            log,
            chosen,
            self._context.counters.topic(topic.name),
            self._context,
            on_log_failed=self._log_failed,
        )
        replica.internal = topic.internal
        replica.state.resign(state)  # until it leads or follows it answers by the newest epochs
        self._replicas.by_key[key] = replica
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
        # An epoch that is still being begun here is one that the disk refused to begin.
        if own.role is Role.LEADING and own.leader_epoch == state.leader_epoch:
            replica.deliver(own.update(state))
            self._sync_if_behind(replica)
            self._on_led((own.topic_id, own.number))
            return
        log = replica.log
        self._followed.leave((own.topic_id, own.number))
        replica.deliver(own.elect(state, log.end_offset, log.synced_end_offset))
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
        replica.deliver(
            own.begin_epoch(state.leader_epoch, start_offset, log.end_offset, log.synced_end_offset)
        )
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
        """In fsync mode everything written before it must be synced once (invariant 10)."""
        log, own = replica.log, replica.state
        if not own.fsync:
            return
        # What was synced in the background before the mode became fsync counts at once.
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
            # Those who read from the leader should look for the nearest replica again.
            (replica.check_readable if led else partial(replica.check_fetchable, None))()
        except ServiceError as refusal:
            replica.lose_readers(refusal)

    def _drop(self, replica: Replica) -> None:
        """The partition is no longer here; its data stays."""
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
        """A topic was deleted: take its logs out of use; they are removed after a while."""
        known = self._undeleted.pop(topic.topic_id, None) is not None
        for number in range(len(topic.partitions)):
            key = (topic.topic_id, number)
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
                        "log of a deleted topic not set aside", topic=topic.name, reason=str(error)
                    )
                self._undeleted[topic.topic_id] = topic
                continue
            _log.info("log of a deleted topic set aside", topic=topic.name, partition=number)
        if self._context.directory.offline_reason is not None:
            self._context.disk.go_offline(self._context.directory.offline_reason)
        if topic.name not in self.image.topic_ids:  # else another has its name by now
            self._context.counters.topics.pop(topic.name, None)

    def _storage_failed(self, key: _Key, error: StorageError) -> None:
        replica = self._replicas.by_key.get(key)
        if key not in self._refused:
            _log.error("partition cannot be served", **self._place(key), reason=str(error))
        self._refused[key] = None
        if replica is not None:
            replica.note_failure(error)
            return
        # Others may lead what cannot be opened here.
        refused = self._context.disk.note_refusal(error)
        if not refused and self._context.directory.offline_reason is not None:
            self._context.disk.go_offline(self._context.directory.offline_reason)

    def _report_orphans(self) -> None:
        if self._orphans_reported or not self._registered():
            return
        self._orphans_reported = True
        for topic_id, number in self.orphans():
            _log.warning(
                "log without metadata is kept, not served",
                topic_id=topic_id.hex(),
                partition=number,
            )

    def orphans(self) -> list[_Key]:
        """Logs of partitions that the image does not know, or not here."""
        image, node_id = self.image, self._node_id
        return [
            log.key
            for log in self._context.directory.all_logs()
            if (state := image.partition(*log.key)) is None or node_id not in state.replicas
        ]
