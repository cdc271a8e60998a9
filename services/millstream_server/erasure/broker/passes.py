"""Runs this broker's passes over the topics of pending erasures, and reports them.

In a *pass*, a broker removes the erased records from each of its replicas, and for a led partition
also from the archive. It then reports to the controller whether it found any. One pass is not
enough: for example, a broker that has reported may receive a new replica from a leader that has not
finished. The controller therefore starts further passes until one finds nothing.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping

import structlog

from millstream.shared.backoff import Backoff
from millstream_metadata.image import TopicState
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import backup_metadata_pb2 as metadata_pb
from millstream_protocol.v1 import broker_erasure_service_pb2 as pb
from millstream_server.broker.replicas.log_comparison import comparison_of
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.cluster.backup_calls import report_erasure
from millstream_server.erasure.broker.context import ErasureContext
from millstream_server.erasure.broker.ledger import ErasureLedger
from millstream_server.erasure.broker.replica_wiper import ReplicaWiper
from millstream_server.erasure.passes import (
    PassProgress,
    current_progress,
    former_replicas,
    is_due,
    is_reconciled,
    remaining_replicas,
)
from millstream_server.storage.model.erased_offsets import (
    NO_OFFSETS,
    ErasedOffsets,
    PartitionId,
    set_aside_id,
)
from millstream_server.storage.model.log_key import LogKey

_log = structlog.get_logger()
_POLL_S = 0.1
_FIRST_RETRY_MS = 200
_RETRY_MS_MAX = 5_000


class PassRunner:
    """A failing partition delays neither the other partitions nor other erasures."""

    def __init__(self, context: ErasureContext, ledger: ErasureLedger, wiper: ReplicaWiper) -> None:
        self._context = context
        self._broker = context.replicas.context
        self._ledger = ledger
        self.wiper = wiper
        # Both by the number of the erasure.
        self._passes: dict[int, PassProgress] = {}
        self.problems: dict[int, str] = {}

    async def run(self) -> None:
        """Work until no erasure is pending."""
        backoff = Backoff(_FIRST_RETRY_MS, _RETRY_MS_MAX)
        while pending := self._context.image.backups.pending_erasures():
            image = self._context.image
            due = [each for each in pending if is_due(each, image, self._broker.node_id)]
            # Finishing restarts the workers, so all erasures first use the running ones.
            wiped = [each for each in due if await self._attempt(self._wipe_all, each)]
            for erasure in wiped:
                await self._attempt(self._finish, erasure)
            numbers = self.problems.keys() & {erasure.number for erasure in due}
            self.problems = {number: self.problems[number] for number in numbers}
            if self.problems:
                await asyncio.sleep(backoff.next_s())
            else:
                backoff.reset()
                await asyncio.sleep(_POLL_S)
        self._passes = {}
        self.problems = {}

    async def _attempt(
        self, step: Callable[[metadata_pb.Erasure], Awaitable[None]], erasure: metadata_pb.Erasure
    ) -> bool:
        """Return True if a step succeeds, and otherwise record its problem."""
        try:
            await step(erasure)
        except ServiceError as error:
            if self.problems.get(erasure.number) != error.message:
                _log.info("an erasure waits", erasure=erasure.number, reason=error.message)
            self.problems[erasure.number] = error.message
        except Exception:  # noqa: BLE001 - other erasures must outlive a bug
            self.problems[erasure.number] = "an internal error occurred; see the broker's log"
            _log.exception("an erasure failed, and is retried", erasure=erasure.number)
        else:
            return True
        return False

    async def _wipe_all(self, erasure: metadata_pb.Erasure) -> None:
        number = erasure.number
        if not self._broker.cluster.in_session():
            raise _waiting("it is starting, or reconnecting to the controller")
        if self._context.image.backups.is_importing:
            raise _waiting("the cluster is being restored")
        current = self._passes[number] = current_progress(erasure, self._passes.get(number))
        partitions = (await self._ledger.erasure(number)).partitions
        node_id = self._broker.node_id
        while remaining := remaining_replicas(erasure, self._context.image, node_id, current):
            problems = []
            for topic, key in remaining:
                try:
                    await self._wipe(topic, key, partitions, current)
                except ServiceError as error:
                    problems.append(f"{topic.name}-{key.partition}: {error.message}")
            if problems:
                raise _waiting(problems[0])

    async def _finish(self, erasure: metadata_pb.Erasure) -> None:
        await self._wipe_all(erasure)  # Leaders may have changed during the other erasures.
        broker = self._broker
        number = erasure.number
        current = self._passes[erasure.number]
        # A former replica must reach the trash, which ``ReplicaWiper.finish`` empties, or become a
        # *.damaged folder, which plans report.
        open_logs = [log.key for log in broker.directory.all_logs()]
        if former_replicas(erasure.topic_ids, self._context.image, broker.node_id, open_logs):
            raise _waiting(
                "a former replica waits for its partition to have a leader and enough replicas"
            )
        await self.wiper.finish(list(erasure.topic_ids))
        report = metadata_pb.ErasureReport(
            number=number, node_id=broker.node_id, pass_number=current.number, found=current.found
        )
        await report_erasure(broker.cluster, report)
        self.problems.pop(number, None)
        _log.info("finished a pass of an erasure", erasure=number, pass_number=current.number)

    async def _wipe(
        self,
        topic: TopicState,
        key: LogKey,
        partitions: Mapping[PartitionId, ErasedOffsets],
        current: PassProgress,
    ) -> None:
        erased = partitions.get(key, NO_OFFSETS)
        context = self._context
        epoch = topic.partitions[key.partition].leader_epoch
        if context.image.backups.source(*key) is not None:
            raise _waiting("the partition is being restored")
        leader_id = context.routing.leader(topic, key.partition)
        replica = context.replicas.by_key.get(key)
        if replica is None or not replica.online or replica.state.leader_epoch != epoch:
            raise _waiting("the replica is not online")
        if leader_id != self._broker.node_id:
            await self._check_reconciled(replica, leader_id, erased)
        found = current.found
        current.found = True  # An attempt that fails may already have removed records.
        found |= await self.wiper.wipe_replica(replica, erased)
        if leader_id == self._broker.node_id:
            only_set_aside = partitions.get(set_aside_id(*key), NO_OFFSETS)
            found |= await self.wiper.wipe_archive(replica, erased, only_set_aside)
        current.found = found
        current.wiped[key] = epoch

    async def _check_reconciled(
        self, replica: Replica, leader_id: int, erased: ErasedOffsets
    ) -> None:
        """Raise ServiceError unless a follower may be wiped."""
        log = replica.log
        leader = await self._context.call(leader_id, "CompareLog", comparison_of(log))
        if not is_reconciled(range(log.start_offset, log.end_offset), leader, erased):
            raise _waiting("the replica is catching up with its leader")


def compare_log(replicas: Replicas, request: pb.CompareLogRequest) -> pb.CompareLogResponse:
    """Serve `CompareLog`. Raises ServiceError."""
    replica = replicas.find(request.topic_id, request.partition)
    return pb.CompareLogResponse(
        start_offset=replica.log.start_offset,
        end_offset=replica.log.end_offset,
        diverges=request.HasField("last_epoch")
        and replica.truncated_offset(request.last_epoch, request.end_offset) is not None,
    )


def _waiting(reason: str) -> ServiceError:
    return ServiceError(Reason.UNAVAILABLE, reason)
