"""Keeps trimmed records deleted when a replica that missed the trim becomes the leader.

Followers normally receive the log start offset from their leader. If a replica has not confirmed
it, the leader stores the trim in the metadata, and every later leader repeats it before it serves.
"""

import asyncio
from collections.abc import Iterable, Mapping
from itertools import islice

from millstream_metadata.decisions.in_sync import PARTITIONS_PER_REQUEST_MAX, UP_TO_DATE
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.state.partition import Partition

# The interval is arbitrary: a stored trim does no harm for a while.
_REMOVAL_INTERVAL_S = 10.0


class MissedTrims:
    """Reports trims to the controller. Concurrent trims of many partitions share a request."""

    def __init__(self, context: BrokerContext) -> None:
        self._context = context
        self._sending = asyncio.Lock()
        # The unsent reports, by the future for their error.
        self._unsent: dict[asyncio.Future[ServiceError | None], pb.TrimReport] = {}

    async def store_if_missed(self, state: Partition, start_offset: int) -> None:
        """Store this leader's trim, unless all replicas have confirmed it. Raises ServiceError."""
        if not start_offset or _is_confirmed(state, start_offset):
            return
        outcome: asyncio.Future[ServiceError | None] = asyncio.get_running_loop().create_future()
        self._unsent[outcome] = _report(state, start_offset, confirmed=False)
        try:
            async with self._sending:
                while not outcome.done():
                    await self._send_some()
        finally:
            self._unsent.pop(outcome, None)
        if (error := outcome.result()) is not None:
            raise error

    async def run(self, replicas: Mapping[tuple[bytes, int], Replica]) -> None:
        """Remove confirmed trims until the task is cancelled."""
        while True:
            await asyncio.sleep(_REMOVAL_INTERVAL_S)
            await self.remove_confirmed(replicas.values())

    async def remove_confirmed(self, replicas: Iterable[Replica]) -> None:
        """Remove the stored trims that all replicas have applied. Each gives its partition a shape
        of its own, which slows failover. The next call retries failures, and removes the rest."""
        image = self._context.cluster.image
        reports = []
        for replica in replicas:
            state = replica.state
            stored = image.partition(state.topic_id, state.number) if state.leading else None
            if stored is None or not stored.trims:
                continue
            highest = max(trim.start_offset for trim in stored.trims)
            if _is_confirmed(state, min(highest, replica.log.start_offset)):
                reports.append(_report(state, stored.trims[-1].start_offset, confirmed=True))
        if reports:
            await self._send(reports[:PARTITIONS_PER_REQUEST_MAX])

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


def _is_confirmed(state: Partition, start_offset: int) -> bool:
    others = [node_id for node_id in state.replicas if node_id != state.node_id]
    return not state.followers.still_have(others, start_offset)


def _report(state: Partition, start_offset: int, *, confirmed: bool) -> pb.TrimReport:
    return pb.TrimReport(
        topic_id=state.topic_id,
        partition=state.number,
        leader_epoch=state.leader_epoch,
        start_offset=start_offset,
        confirmed=confirmed,
    )


def _not_stored(cause: str) -> ServiceError:
    """Return an error after which clients find the leader again, and retry the trim."""
    return ServiceError(
        Reason.NOT_LEADER,
        f"a replica has missed the trim, and the controller has not stored it: {cause}",
    )
