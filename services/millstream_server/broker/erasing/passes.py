"""Runs this broker's passes over the topics of pending erasures, and reports them."""

import asyncio
from collections.abc import Awaitable, Callable

import structlog

from millstream_metadata.backups import unreported_brokers
from millstream_metadata.image import TopicState
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import backup_metadata_pb2 as metadata_pb
from millstream_protocol.v1 import broker_erasure_service_pb2 as pb
from millstream_server.broker.erasing.context import ErasingContext
from millstream_server.broker.erasing.ledger import Ledger
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.wiping.wiper import Wiper
from millstream_server.cluster.backup_calls import report_erasure
from millstream_server.erasure.offsets import ErasedOffsets
from millstream_server.storage.model.log_key import LogKey

_log = structlog.get_logger()
_POLL_S = 0.1
_RETRY_S_MAX = 5.0


class _Pass:
    """The progress of one pass, which survives retries."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.found = False
        #: The leader epoch in which each replica was wiped.
        self.wiped: dict[LogKey, int] = {}


class Passes:
    """A failing partition delays neither the other partitions nor other erasures."""

    def __init__(self, context: ErasingContext, ledger: Ledger, wiper: Wiper) -> None:
        self._context = context
        self._broker = context.replicas.context
        self._ledger = ledger
        self.wiper = wiper
        # Both by the number of the erasure.
        self._passes: dict[int, _Pass] = {}
        self.problems: dict[int, str] = {}

    async def run(self) -> None:
        """Work until no erasure is pending."""
        delay_s = _POLL_S
        while pending := self._context.image.backups.pending_erasures():
            due = list(filter(self._is_due, pending))
            # Finishing restarts the workers, so all erasures first use the running ones.
            wiped = [each for each in due if await self._attempt(self._wipe_all, each)]
            for erasure in wiped:
                await self._attempt(self._finish, erasure)
            numbers = self.problems.keys() & {erasure.number for erasure in due}
            self.problems = {number: self.problems[number] for number in numbers}
            delay_s = min(2 * delay_s, _RETRY_S_MAX) if self.problems else _POLL_S
            await asyncio.sleep(delay_s)
        self._passes, self.problems = {}, {}

    def _is_due(self, erasure: metadata_pb.Erasure) -> bool:
        """Later passes wait for the backup, which keeps replaced archive objects alive."""
        is_awaited = self._broker.node_id in unreported_brokers(erasure, self._context.image.nodes)
        return is_awaited and (erasure.pass_number == 1 or erasure.is_backup_clean)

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
        self._broker.check_session()
        if self._context.image.backups.is_importing:
            raise _waiting("the cluster is being restored")
        current = self._passes.get(number)
        if current is None or current.number != erasure.pass_number:
            # A restart may have interrupted this pass after it had found records.
            was_restarted = current is None and erasure.pass_number > 1
            current = self._passes[number] = _Pass(erasure.pass_number)
            current.found = was_restarted
        partitions = (await self._ledger.erasure(number)).partitions
        while remaining := self._remaining(erasure, current):
            problems = []
            for topic, key in remaining:
                try:
                    await self._wipe(topic, key, partitions.get(key, ErasedOffsets()), current)
                except ServiceError as error:
                    problems.append(f"{topic.name}-{key.partition}: {error.message}")
            if problems:
                raise _waiting(problems[0])

    async def _finish(self, erasure: metadata_pb.Erasure) -> None:
        await self._wipe_all(erasure)  # Leaders may have changed during the other erasures.
        broker, number, current = self._broker, erasure.number, self._passes[erasure.number]
        self._check_removals(erasure)
        await self.wiper.finish(list(erasure.topic_ids))
        report = metadata_pb.ErasureReport(
            number=number, node_id=broker.node_id, pass_number=current.number, found=current.found
        )
        await report_erasure(broker.cluster, report)
        self.problems.pop(number, None)
        _log.info("finished a pass of an erasure", erasure=number, pass_number=current.number)

    def _remaining(
        self, erasure: metadata_pb.Erasure, current: _Pass
    ) -> list[tuple[TopicState, LogKey]]:
        """Return the replicas that were not wiped in their current leader epochs."""
        return [
            (topic, LogKey(topic.topic_id, number))
            for topic in filter(None, map(self._context.image.topics.get, erasure.topic_ids))
            for number, state in enumerate(topic.partitions)
            if self._broker.node_id in state.replicas
            and current.wiped.get(LogKey(topic.topic_id, number)) != state.leader_epoch
        ]

    def _check_removals(self, erasure: metadata_pb.Erasure) -> None:
        """Wait for former replicas to reach the trash, where ``Wiper.finish`` finds them."""
        topic_ids = set(erasure.topic_ids)
        for key in (log.key for log in self._broker.directory.all_logs()):
            state = self._context.image.partition(*key)
            if key[0] in topic_ids and not (state and self._broker.node_id in state.replicas):
                raise _waiting("a former replica is being deleted")

    async def _wipe(
        self, topic: TopicState, key: LogKey, erased: ErasedOffsets, current: _Pass
    ) -> None:
        context, epoch = self._context, topic.partitions[key.partition].leader_epoch
        if context.image.backups.source(*key) is not None:
            raise _waiting("the partition is being restored")
        leader_id = context.routing.leader(topic, key.partition)
        replica = context.replicas.by_key.get(key)
        if replica is None or not replica.online or replica.state.leader_epoch != epoch:
            raise _waiting("the replica is not online")
        if leader_id != self._broker.node_id:
            await self._check_reconciled(replica, leader_id, erased)
        # An attempt that fails may already have removed records.
        found, current.found = current.found, True
        found |= await self.wiper.wipe_replica(replica, erased)
        if leader_id == self._broker.node_id:
            found |= await self.wiper.wipe_archive(replica, erased)
        current.found, current.wiped[key] = found, epoch

    async def _check_reconciled(
        self, replica: Replica, leader_id: int, erased: ErasedOffsets
    ) -> None:
        """The leader has not scanned records that it lacks, so a follower must have deleted them.
        Nor may erased records still be in flight to the follower."""
        log = replica.log
        request = pb.CompareLogRequest(
            topic_id=replica.state.topic_id,
            partition=replica.state.number,
            end_offset=log.end_offset,
        )
        epoch = log.epochs.epoch_of(log.end_offset - 1)
        if epoch is not None and log.end_offset > log.start_offset:
            request.last_epoch = epoch
        leader = await self._context.call(leader_id, "CompareLog", request)
        is_behind = log.end_offset < leader.end_offset
        if (
            leader.diverges
            or log.start_offset < leader.start_offset
            or (is_behind and erased.overlaps(log.end_offset, leader.end_offset))
        ):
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
