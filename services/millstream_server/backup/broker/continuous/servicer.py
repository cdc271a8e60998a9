"""`ContinuousBackupService`. A broker without an archive imports no other module of the package."""

from typing import TYPE_CHECKING

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import continuous_backup_service_pb2 as pb
from millstream_server.backup.broker.cuts.servicer import BackupServicer
from millstream_server.backup.broker.monitoring.progress import BackupProgress
from millstream_server.broker.forwarding.peers import Peers
from millstream_server.runtime.rpc.access import CLUSTER, Operation, always
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows

if TYPE_CHECKING:
    from millstream_server.archive.broker.state.context import ArchiverContext
    from millstream_server.backup.broker.continuous.driver import BackupDriver


class ContinuousBackupServicer:
    """Rejects all calls until it is attached to an archive."""

    def __init__(self, node_id: int, cuts: BackupServicer, peers: Peers) -> None:
        self._node_id = node_id
        self._cuts = cuts
        self._peers = peers
        self._is_attached = False

    def attach(self, context: "ArchiverContext", progress: BackupProgress) -> "BackupDriver":
        """Return the driver, which the caller must run."""
        from millstream_server.backup.broker.continuous.driver import BackupDriver
        from millstream_server.backup.broker.continuous.leader_calls import LeaderCalls
        from millstream_server.backup.broker.continuous.partition_copier import PartitionCopier

        self._copier = PartitionCopier(context, self._cuts.captures)
        leaders = LeaderCalls(context.broker, self._peers, self._copier)
        self._driver = BackupDriver(context, self._cuts.cutter, leaders, progress)
        self._is_attached = True
        return self._driver

    async def copy(
        self, request: pb.CopyPartitionsRequest, caller: Caller
    ) -> pb.CopyPartitionsResponse:
        """Copy partitions that this broker leads."""
        self._check_attached()
        return await self._copier.copy(request)

    async def run_round(
        self, request: pb.RunBackupRoundRequest, caller: Caller
    ) -> pb.RunBackupRoundResponse:
        """Run a round for another broker."""
        self._check_attached()
        await self._driver.request_round(request.lost_keys, force=request.force)
        return pb.RunBackupRoundResponse()

    def _check_attached(self) -> None:
        if not self._is_attached:
            message = f"broker {self._node_id} has no archive: set archive.url, and restart it"
            raise ServiceError(Reason.INVALID_CONFIG, message)


CONTINUOUS_BACKUP_SERVICE = ServiceRows(
    pb.DESCRIPTOR.services_by_name["ContinuousBackupService"],
    MethodRow(
        "CopyPartitions", ContinuousBackupServicer.copy, Operation.CLUSTER_ACTION, always(CLUSTER)
    ),
    MethodRow(
        "RunBackupRound",
        ContinuousBackupServicer.run_round,
        Operation.CLUSTER_ACTION,
        always(CLUSTER),
    ),
)
