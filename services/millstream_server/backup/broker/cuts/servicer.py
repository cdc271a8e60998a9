"""`BackupService` and `CaptureService`. Their modules are imported by the first backup."""

from collections.abc import AsyncIterator, Callable
from functools import cached_property
from random import Random
from typing import TYPE_CHECKING, Any

from msgspec import json

from millstream.v1 import backup_service_pb2 as pb
from millstream_protocol.v1 import capture_service_pb2 as capture_pb
from millstream_server.broker.forwarding.peers import Peers
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.cluster.transactions.coordinators import TransactionCoordinators
from millstream_server.runtime.rpc.access import CLUSTER, Operation, always
from millstream_server.runtime.rpc.audit import Audit
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows
from millstream_server.runtime.rpc.table import CallTable
from millstream_server.storage.model.log_key import LogKey

if TYPE_CHECKING:
    from millstream_server.backup.broker.cuts.captured_log import CapturedLog
    from millstream_server.backup.broker.cuts.captures import LogCaptures
    from millstream_server.backup.broker.cuts.cutter import ClusterCutter

_SCHEMAS_PART_BYTES = 1024 * 1024


class BackupServicer:
    """Serves ``millstream backup``, and the brokers that take a cut."""

    def __init__(
        self,
        replicas: Replicas,
        peers: Peers,
        coordinators: TransactionCoordinators,
        random: Random,
    ) -> None:
        self._replicas = replicas
        self._peers = peers
        self._coordinators = coordinators
        self._random = random

    def register(self, table: CallTable) -> None:
        """Add both services to a table of calls."""
        table.add(BACKUP_SERVICE, self)
        table.add(CAPTURE_SERVICE, self)

    @cached_property
    def captures(self) -> "LogCaptures":
        """The captured logs of this broker."""
        from millstream_server.backup.broker.cuts.captures import LogCaptures

        return LogCaptures(self._replicas)

    @cached_property
    def cutter(self) -> "ClusterCutter":
        """Takes cuts of the cluster."""
        from millstream_server.backup.broker.cuts.cutter import ClusterCutter

        return ClusterCutter(self._replicas.context, self._peers, self._coordinators, self._random)

    async def begin(self, request: pb.BeginBackupRequest, caller: Caller) -> pb.BeginBackupResponse:
        """Begin a backup. Only a valid URL is audited, because another may contain a secret."""
        from millstream_server.backup.broker.cuts.requests import begin

        response = await begin(self._replicas.context, request, self._random)
        caller.add_to_audit({"url": response.url})
        return response

    async def take_cut(self, request: pb.TakeCutRequest, caller: Caller) -> pb.TakeCutResponse:
        """Take a cut for a client."""
        cut = await self.cutter.take(is_final=request.is_final, omits_schemas=request.omits_schemas)
        return pb.TakeCutResponse(cut=json.encode(cut))

    async def export_schemas(
        self, request: pb.ExportSchemasRequest, caller: Caller
    ) -> AsyncIterator[pb.ExportSchemasResponse]:
        """Stream the schema registry."""
        data = await self.cutter.export_schemas()
        for start in range(0, len(data), _SCHEMAS_PART_BYTES):
            yield pb.ExportSchemasResponse(data=data[start : start + _SCHEMAS_PART_BYTES])

    async def renew_cut(self, request: pb.RenewCutRequest, caller: Caller) -> pb.RenewCutResponse:
        """Renew or release a cut on all brokers."""
        await self.cutter.renew(request.cut_id, release=request.release)
        return pb.RenewCutResponse()

    async def finish(
        self, request: pb.FinishBackupRequest, caller: Caller
    ) -> pb.FinishBackupResponse:
        """Record a complete or a deleted separate backup."""
        from millstream_server.backup.broker.cuts.requests import finish

        await finish(self._replicas.context, request)
        caller.add_to_audit(
            {"url": request.url, **({"deleted": True} if request.is_deleted else {})}
        )
        return pb.FinishBackupResponse()

    async def describe(
        self, request: pb.DescribeCapturedLogRequest, caller: Caller
    ) -> pb.DescribeCapturedLogResponse:
        """Return the state of a log at a cut."""
        return pb.DescribeCapturedLogResponse(state=json.encode(self._find(request.log).state))

    async def read(
        self, request: pb.ReadCapturedLogRequest, caller: Caller
    ) -> pb.ReadCapturedLogResponse:
        """Read from a captured log."""
        from millstream_server.backup.broker.cuts.requests import read

        return pb.ReadCapturedLogResponse(data=await read(self._find(request.log), request))

    async def capture(
        self, request: capture_pb.CaptureLogsRequest, caller: Caller
    ) -> capture_pb.CaptureLogsResponse:
        """Capture logs that this broker leads."""
        return await self.captures.capture(request)

    async def renew_captures(
        self, request: capture_pb.RenewCapturesRequest, caller: Caller
    ) -> capture_pb.RenewCapturesResponse:
        """Renew or release this broker's part of a cut."""
        (self.captures.release if request.release else self.captures.renew)(request.cut_id)
        return capture_pb.RenewCapturesResponse()

    def _find(self, log: pb.CapturedLog) -> "CapturedLog":
        return self.captures.source(log.cut_id, LogKey(log.topic_id, log.partition))


def _for_administrators(method: str, handler: Callable[..., Any], audit: Audit | None) -> MethodRow:
    return MethodRow(method, handler, Operation.ALTER, always(CLUSTER), audit)


BACKUP_SERVICE = ServiceRows(
    pb.DESCRIPTOR.services_by_name["BackupService"],
    _for_administrators("BeginBackup", BackupServicer.begin, Audit()),
    _for_administrators("TakeCut", BackupServicer.take_cut, Audit()),
    _for_administrators("ExportSchemas", BackupServicer.export_schemas, None),
    _for_administrators("RenewCut", BackupServicer.renew_cut, None),
    _for_administrators("FinishBackup", BackupServicer.finish, Audit()),
    _for_administrators("DescribeCapturedLog", BackupServicer.describe, None),
    _for_administrators("ReadCapturedLog", BackupServicer.read, None),
)
CAPTURE_SERVICE = ServiceRows(
    capture_pb.DESCRIPTOR.services_by_name["CaptureService"],
    MethodRow("CaptureLogs", BackupServicer.capture, Operation.CLUSTER_ACTION, always(CLUSTER)),
    MethodRow(
        "RenewCaptures", BackupServicer.renew_captures, Operation.CLUSTER_ACTION, always(CLUSTER)
    ),
)
