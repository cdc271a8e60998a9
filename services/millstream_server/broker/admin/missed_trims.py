"""Keeps trimmed records deleted when a replica that missed the trim becomes the leader.

Followers normally receive the log start offset from their leader. If a replica has not confirmed
it, the leader stores the trim in the metadata, and every later leader repeats it before it serves.
"""

import asyncio
from itertools import islice

from millstream_metadata.decisions.in_sync import PARTITIONS_PER_REQUEST_MAX, UP_TO_DATE
from millstream_metadata.image import Trim
from millstream_metadata.metadata_version import HANDOVER_VERSION
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.state.partition import Partition
from millstream_server.storage.log.log import Log


def repeat_trim(log: Log, trim: Trim) -> None:
    """Delete the records that a trim covers, on the writer thread. Raises StorageError."""
    covered = log.epochs.end_of(trim.leader_epoch, log.written_end_offset)
    if covered is not None:
        log.delete_before(min(trim.start_offset, covered.end_offset))


class MissedTrims:
    """Reports trims to the controller. Concurrent trims of many partitions share a request."""

    def __init__(self, context: BrokerContext) -> None:
        self._context = context
        self._sending = asyncio.Lock()
        # The unsent reports, by the future for their error.
        self._unsent: dict[asyncio.Future[ServiceError | None], pb.TrimReport] = {}

    async def store_if_missed(self, state: Partition, start_offset: int) -> None:
        """Store this leader's trim, unless all replicas have confirmed it. Raises ServiceError."""
        if self._context.cluster.image.metadata_version < HANDOVER_VERSION:
            return
        others = [node_id for node_id in state.replicas if node_id != state.node_id]
        if not start_offset or not state.followers.still_have(others, start_offset):
            return
        outcome: asyncio.Future[ServiceError | None] = asyncio.get_running_loop().create_future()
        self._unsent[outcome] = pb.TrimReport(
            topic_id=state.topic_id,
            partition=state.number,
            leader_epoch=state.leader_epoch,
            start_offset=start_offset,
        )
        try:
            async with self._sending:
                while not outcome.done():
                    await self._send_some()
        finally:
            self._unsent.pop(outcome, None)
        if (error := outcome.result()) is not None:
            raise error

    async def _send_some(self) -> None:
        oldest = islice(self._unsent.items(), PARTITIONS_PER_REQUEST_MAX)
        # A request may name a partition only once.
        outcomes = {(report.topic_id, report.partition): outcome for outcome, report in oldest}
        errors = await self._send([self._unsent[outcome] for outcome in outcomes.values()])
        for outcome, error in zip(outcomes.values(), errors, strict=True):
            self._unsent.pop(outcome, None)
            outcome.set_result(error)

    async def _send(self, reports: list[pb.TrimReport]) -> list[ServiceError | None]:
        context = self._context
        request = pb.ExecuteRequest(
            report_trims=pb.ReportTrims(
                node_id=context.node_id, node_epoch=context.cluster.node_epoch, trims=reports
            )
        )
        try:
            response = await context.cluster.execute(
                request, timeout_ms=context.config.in_sync_timeout_ms
            )
        except ServiceError as error:
            return [_not_stored(error.message) for _ in reports]
        return [
            None if result.reason in ("", UP_TO_DATE) else _not_stored(result.reason)
            for result in response.altered_partitions.partitions
        ]


def _not_stored(cause: str) -> ServiceError:
    """Return an error after which clients find the leader again, and repeat the trim."""
    return ServiceError(
        Reason.NOT_LEADER,
        f"a replica has missed the trim, and the controller has not stored it: {cause}",
    )
