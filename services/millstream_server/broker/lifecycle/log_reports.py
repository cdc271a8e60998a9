"""Reports the state of a broker's logs to the controller, and retries until it succeeds."""

import asyncio
from collections.abc import Mapping
from typing import NamedTuple

import structlog

from millstream.shared.backoff import Backoff
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_server.broker.replicas.context import BrokerContext

_log = structlog.get_logger()
# The most logs that the controller accepts in one report.
_LOGS_PER_REPORT = 1_000
_FIRST_RETRY_MS = 100
_RETRY_MS_MAX = 2_000

Key = tuple[bytes, int]


class LogEnd(NamedTuple):
    """The end of a log: its latest leader epoch and its synced end offset."""

    last_epoch: int
    synced_end_offset: int


class Damage(NamedTuple):
    """A report of corruption: the partition epoch to which it applies, and a description."""

    partition_epoch: int
    reason: str


class LogReports:
    """Sends two kinds of reports to the controller.

    A corruption report removes the replica from the ISR and the ELR (invariant 6, eligible
    replicas, and invariant 34, recovery). A log end report lets the controller elect the replica
    with the longest log (invariant 7, unclean restarts).

    The reconciler repeats a report as long as the image does not reflect it, so this class keeps
    only the pending reports. A corruption report is valid only for the partition epoch that it
    names. Otherwise a delayed report could affect a replica that has already been repaired.
    """

    def __init__(self, context: BrokerContext) -> None:
        self._context = context
        self._damaged: dict[Key, Damage] = {}
        self._recovered: dict[Key, LogEnd] = {}
        self._wake = asyncio.Event()

    def damaged(self, key: Key, damage: Damage) -> None:
        """Report that a log has corruption in data that had been synced."""
        self._damaged[key] = damage
        self._wake.set()

    def recovered(self, key: Key, end: LogEnd) -> None:
        """Report the end of an intact log whose replica lost its eligibility in an unclean
        restart."""
        self._recovered[key] = end
        self._wake.set()

    async def run(self) -> None:
        """Send reports until cancelled."""
        backoff = Backoff(_FIRST_RETRY_MS, _RETRY_MS_MAX)
        self._wake.set()  # Reports may be pending after a restart.
        while True:
            await self._wake.wait()
            self._wake.clear()
            node_epoch = self._context.cluster.node_epoch
            try:
                while self._damaged or self._recovered:
                    node_epoch = self._context.cluster.node_epoch
                    await self._send_some()
                backoff.reset()
            except ServiceError as error:
                if error.reason == Reason.STALE_NODE_EPOCH:
                    if self._context.cluster.node_epoch != node_epoch:
                        self._wake.set()  # the reports may belong to the new node epoch
                        continue
                    # The reconciler checks everything again once the image shows the new
                    # registration.
                    self._damaged.clear()
                    self._recovered.clear()
                    continue
                _log.info(
                    "reporting the state of logs to the controller failed, retrying",
                    reason=str(error),
                )
                await asyncio.sleep(backoff.next_s())
                self._wake.set()

    async def _send_some(self) -> None:
        if self._damaged:
            await self._send_damage()
        else:
            await self._send_ends()

    async def _send_damage(self) -> None:
        # A newer report for a partition may arrive during the call, and must stay pending.
        sent = dict(list(self._damaged.items())[:_LOGS_PER_REPORT])
        request = pb.ExecuteRequest()
        report = request.report_damaged_logs
        report.node_id = self._context.node_id
        report.node_epoch = self._context.cluster.node_epoch
        for (topic_id, partition), damage in sent.items():
            report.logs.add(
                topic_id=topic_id,
                partition=partition,
                reason=damage.reason,
                partition_epoch=damage.partition_epoch,
            )
        response = await self._context.cluster.execute(request)
        unknown = {
            (answer.topic_id, answer.partition)
            for answer in response.altered_partitions.partitions
            if answer.reason == Reason.NOT_CONTROLLER
        }
        _forget(self._damaged, {key: sent[key] for key in sent if key not in unknown})
        if unknown:
            raise ServiceError(
                Reason.NOT_CONTROLLER, "the controller's metadata is older than this broker's"
            )

    async def _send_ends(self) -> None:
        sent = dict(list(self._recovered.items())[:_LOGS_PER_REPORT])
        request = pb.ExecuteRequest()
        report = request.report_recovered_logs
        report.node_id = self._context.node_id
        report.node_epoch = self._context.cluster.node_epoch
        for (topic_id, partition), end in sent.items():
            report.logs.add(
                topic_id=topic_id,
                partition=partition,
                last_epoch=end.last_epoch,
                synced_end_offset=end.synced_end_offset,
            )
        await self._context.cluster.execute(request)
        _forget(self._recovered, sent)


def _forget[Report](waiting: dict[Key, Report], sent: Mapping[Key, Report]) -> None:
    for key, report in sent.items():
        if waiting.get(key) == report:
            del waiting[key]
