"""Changes that the active controller makes to partitions on its own.

It makes preferred leaders leaders again, moves leadership away from brokers whose disks reject
appends or that cannot use the archive, and moves replicas away from decommissioned brokers. It also
completes overdue handovers, and logs and counts elections after which records may be missing.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from functools import partial

import structlog

from millstream_metadata.decisions.elections import (
    ELECTIONS_MAX,
    balancing,
    impaired_leader_elections,
)
from millstream_metadata.decisions.in_sync import handover_completion
from millstream_metadata.decisions.reassignments import Commands, decommissioning
from millstream_metadata.delta import UNCLEAN, Delta
from millstream_metadata.image import Image
from millstream_metadata.pending_handovers import PendingHandovers
from millstream_protocol.errors import ServiceError
from millstream_server.metadata.config import MetadataConfig
from millstream_server.metadata.controller import Controller
from millstream_server.metadata.metrics import MetadataMetrics
from millstream_server.metadata.replicated_image import ReplicatedImage
from millstream_server.runtime.system.background_tasks import BackgroundTasks
from millstream_server.runtime.system.interfaces import Clock

_log = structlog.get_logger()
# The maximum number of consecutive batches of one kind. Client writes are decided between two
# batches, and each batch is decided on a new image.
_BATCHES_MAX = 100


class PartitionUpkeep:
    """Runs on every metadata node, but acts only on the active controller."""

    def __init__(
        self,
        controller: Controller,
        replicated: ReplicatedImage,
        config: MetadataConfig,
        clock: Clock,
        metrics: MetadataMetrics,
        refusing: Collection[int],
        archive_usable: Mapping[int, bool],
    ) -> None:
        """``refusing`` is a live view of the nodes whose disks reject appends, and
        ``archive_usable`` of the brokers' reports on the archive."""
        self._controller = controller
        self._refusing = refusing
        self._archive_usable = archive_usable
        self._config = config
        self._metrics = metrics
        self._tasks = BackgroundTasks()
        self._clock = clock
        self._handovers = PendingHandovers()
        # Leaders could not report while there was no controller.
        controller.on_activity(lambda _: self._handovers.restart(clock.monotonic_ms()))
        replicated.subscribe(self._image_changed)

    def start(self) -> None:
        """Start the periodic work."""
        config = self._config
        self._spawn(config.decommission_interval_ms, self.move_replicas_away)
        self._spawn(config.impaired_leader_interval_ms, self.replace_impaired_leaders)
        self._spawn(self._config.handover_check_interval_ms, self.complete_overdue_handovers)
        if config.auto_leader_rebalance:
            self._spawn(config.leader_imbalance_check_interval_ms, self.balance_leaders)

    async def stop(self) -> None:
        """Stop the periodic work."""
        await self._tasks.stop()

    async def balance_leaders(self) -> None:
        """Return leadership to preferred leaders that are in the ISR. Raises ServiceError."""
        await self._commit_batches(
            partial(balancing, refusing=self._refusing, archive_usable=self._archive_usable)
        )

    async def replace_impaired_leaders(self) -> None:
        """Elect other leaders for partitions whose leader cannot append or use the archive.
        Raises ServiceError."""
        if self._refusing or set(self._archive_usable.values()) == {True, False}:
            await self._commit_batches(
                partial(
                    impaired_leader_elections,
                    refusing=self._refusing,
                    archive_usable=self._archive_usable,
                )
            )

    async def move_replicas_away(self) -> None:
        """Start the next reassignments away from decommissioned brokers. Raises ServiceError."""
        decide = partial(
            decommissioning,
            defaults=self._config.defaults,
            ongoing_max=self._config.decommission_partitions_max,
        )
        await self._commit_batches(decide)

    async def complete_overdue_handovers(self) -> None:
        """Replace leaders that have a session, but do not report. Raises ServiceError."""
        if self._handovers:
            await self._commit_batches(self._overdue_completions)

    def _overdue_completions(self, _: Image) -> Commands:
        commands = [
            handover_completion(topic_id, state)
            for topic_id, state, waited_ms in self._handovers.durations(self._clock.monotonic_ms())
            if waited_ms >= self._config.handover_timeout_ms
        ]
        if commands:
            _log.warning(
                "leaders did not hand over in time, records with acks=1 may be lost",
                partition_count=len(commands),
            )
        return tuple(commands[:ELECTIONS_MAX])

    async def _commit_batches(self, decide: Callable[[Image], Commands]) -> None:
        for _ in range(_BATCHES_MAX):
            if not await self._controller.decide_and_commit(decide):
                return

    def _spawn(self, interval_ms: int, act: Callable[[], Awaitable[None]]) -> None:
        self._tasks.start(f"controller-{act.__name__}", partial(self._run, interval_ms, act))

    async def _run(self, interval_ms: int, act: Callable[[], Awaitable[None]]) -> None:
        while True:
            await asyncio.sleep(interval_ms / 1000)
            if not self._controller.is_active:
                continue
            try:
                await act()
            except ServiceError as error:  # retried after the interval
                _log.info("moving leaders or replicas failed, retrying", reason=str(error))

    def _image_changed(self, delta: Delta) -> None:
        self._handovers.update(delta, self._clock.monotonic_ms())
        if not self._controller.is_active:
            return
        for kind, count in delta.elections.items():
            self._metrics.leader_elections.labels(kind).inc(count)
        for election in delta.lossy_elections:
            topic = delta.image.topics.get(election.topic_id)
            partition = delta.image.partition(election.topic_id, election.partition)
            if topic is None or partition is None:
                continue
            if election.possible_loss:
                self._metrics.possible_losses.inc()
            log = _log.warning if election.possible_loss else _log.info
            log(
                "unclean leader election"
                if election.kind == UNCLEAN
                else "leader elected by comparing logs, no replica was in sync",
                topic=topic.name,
                partition=election.partition,
                leader_id=election.leader_id,
                leader_epoch=partition.leader_epoch,
                flush_mode=partition.flush_mode,
                possible_data_loss=election.possible_loss,
            )
