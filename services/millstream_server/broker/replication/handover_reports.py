"""The leader's part of a handover: reports to the controller when the followers have caught up.

The leader waits for every replica that could be elected, and not only for the intended successor.
Its pending ``acks=all`` appends then succeed, and the controller is free to choose another replica.
Only if an election has named the successor does the leader wait just briefly for the others.
"""

import asyncio
from collections.abc import Iterator, Sequence
from itertools import islice

import structlog

from millstream.shared.backoff import Backoff
from millstream_metadata.decisions.in_sync import PARTITIONS_PER_REQUEST_MAX
from millstream_metadata.delta import Delta
from millstream_metadata.image import PartitionState
from millstream_metadata.partitions import handovers
from millstream_metadata.pending_handovers import PendingHandovers
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.state.partition import Partition

_log = structlog.get_logger()
# The first and the longest interval between checks. Polling keeps handovers out of the code that
# handles every report of a follower.
_POLL_MS = 2
_POLL_MS_MAX = 50
# How long an election waits for replicas other than its successor. A healthy one needs far less.
_OTHERS_WAIT_MS = 500


class HandoverReports:
    """Watches the partitions that this broker hands over. It runs on the event loop."""

    def __init__(self, replicas: Replicas) -> None:
        self._replicas = replicas
        self._context = replicas.context
        self._pending = PendingHandovers(replicas.context.node_id)
        self._wake = asyncio.Event()

    def image_changed(self, delta: Delta) -> None:
        """Note the handovers that began or ended. The cluster calls this for every new image."""
        self._pending.update(delta, self._context.clock.monotonic_ms())
        if self._pending:
            self._wake.set()

    async def run(self) -> None:
        """Send reports until the task is cancelled."""
        while True:
            backoff = Backoff(_POLL_MS, _POLL_MS_MAX)
            while self._pending:
                await asyncio.sleep(backoff.next_s())
                if reports := list(islice(self._due_reports(), PARTITIONS_PER_REQUEST_MAX)):
                    await self._send(reports)
            await self._wake.wait()
            self._wake.clear()

    async def wait_for_followers(self, led: Sequence[Partition]) -> None:
        """Let the followers catch up, for a broker that must stop without the controller."""
        clock = self._context.clock
        deadline_ms = clock.monotonic_ms() + self._context.config.handover_wait_ms
        backoff = Backoff(_POLL_MS, _POLL_MS_MAX)
        while clock.monotonic_ms() < deadline_ms:
            if not any(state.leading and state.lagging(state.in_sync.committed) for state in led):
                return
            await asyncio.sleep(backoff.next_s())

    def _wait_ms(self, state: PartitionState, lagging: list[int]) -> int:
        assert state.handover is not None
        context = self._context
        if (
            state.handover.successor_id not in (None, *lagging)
            and state.reassignment is None
            and context.cluster.image.nodes[context.node_id].may_lead
        ):
            return _OTHERS_WAIT_MS
        return context.config.handover_wait_ms

    def _elects_lagging(self, report: pb.HandoverReport) -> bool:
        image = self._context.cluster.image
        state = image.partition(report.topic_id, report.partition)
        lagging = set(report.lagging_replica_ids) - {self._context.node_id}
        if state is None or not lagging:
            return False
        return handovers.completed(state, lagging, image.nodes).leader_id in lagging

    def _due_reports(self) -> Iterator[pb.HandoverReport]:
        context = self._context
        for topic_id, state, waited_ms in self._pending.durations(context.clock.monotonic_ms()):
            lagging = self._lagging(topic_id, state)
            if lagging is None or (lagging and waited_ms < self._wait_ms(state, lagging)):
                continue
            yield pb.HandoverReport(
                topic_id=topic_id,
                partition=state.number,
                leader_epoch=state.leader_epoch,
                partition_epoch=state.partition_epoch,
                lagging_replica_ids=lagging,
            )

    def _lagging(self, topic_id: bytes, state: PartitionState) -> list[int] | None:
        """Return the replicas to wait for, or None until the local replica has this state."""
        replica = self._replicas.by_key.get((topic_id, state.number))
        if replica is None or not replica.state.leading:
            # If the disk keeps this broker from beginning its epoch, no follower can catch up.
            return [] if self._context.disk.refuses else None
        if replica.state.in_sync.partition_epoch != state.partition_epoch:
            return None
        nodes = self._context.cluster.image.nodes
        eligible = [node_id for node_id in state.elr if nodes[node_id].may_lead]
        return replica.state.lagging([*state.isr, *eligible])

    async def _send(self, reports: list[pb.HandoverReport]) -> None:
        context = self._context
        cluster = context.cluster
        if late := [report for report in reports if self._elects_lagging(report)]:
            _log.warning(
                "replicas did not catch up for a handover, records with acks=1 may be lost",
                partition_count=len(late),
                replica_ids=sorted(
                    {node_id for report in late for node_id in report.lagging_replica_ids}
                ),
            )
        request = pb.ExecuteRequest(
            report_handovers=pb.ReportHandovers(
                node_id=context.node_id, node_epoch=cluster.node_epoch, handovers=reports
            )
        )
        timeout_ms = context.config.in_sync_timeout_ms
        try:
            response = await cluster.execute(request, timeout_ms=timeout_ms)
            # That image shows which handovers need another report.
            await cluster.wait_for_version(response.version, timeout_ms=timeout_ms)
        except ServiceError as error:
            _log.info("reporting handovers failed, retrying", reason=str(error))
            await asyncio.sleep(context.config.in_sync_retry_ms / 1000)


def warn_of_unreplicated(led: Sequence[Partition]) -> None:
    """Warn if a stopping broker has found no successor for records that only it may have."""
    count = sum(
        state.leader_id in (None, state.node_id) and state.high_watermark < state.end_offset
        for state in led
        if len(state.replicas) > 1
    )
    if count:
        _log.warning(
            "stopping with unreplicated records, records with acks=1 may be lost",
            partition_count=count,
            action="start this broker before the other replicas",
        )
