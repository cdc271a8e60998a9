"""A broker's metadata writes about backups, restores and erasures.

Each function returns once the node's own image shows the result, and can safely be retried.
"""

from collections.abc import Sequence

from millstream_metadata.metadata_version import FORGOTTEN_BACKUPS_VERSION, check_allowed
from millstream_protocol.v1 import backup_metadata_pb2 as pb
from millstream_protocol.v1 import controller_service_pb2 as controller_pb
from millstream_server.cluster.archive_calls import execute_and_wait
from millstream_server.cluster.metadata_plane import MetadataPlane

_REPORTS_PER_REQUEST_MAX = 500


async def commit_backup(plane: MetadataPlane, commit: pb.BackupCommit) -> None:
    """Commit a point. Raises ServiceError NOT_LEADER unless it follows the current one."""
    await _change(plane, pb.ChangeBackups(commit=commit))


async def note_destination(plane: MetadataPlane, destination: pb.BackupDestination) -> None:
    """Remember a separate backup, so that erasures can name it."""
    await _change(plane, pb.ChangeBackups(destination=destination))


async def forget_backup(plane: MetadataPlane, url: str) -> None:
    """Forget a deleted backup, so that erasures no longer name it."""
    check_allowed("forgotten backups", FORGOTTEN_BACKUPS_VERSION, plane.image.metadata_version)
    await _change(plane, pb.ChangeBackups(forgotten_url=url))


async def report_restores(plane: MetadataPlane, reports: Sequence[pb.RestoreReport]) -> None:
    """Report the progress of replicas. A source is removed when all its replicas are done."""
    for first in range(0, len(reports), _REPORTS_PER_REQUEST_MAX):
        batch = pb.RestoreReports(reports=reports[first : first + _REPORTS_PER_REQUEST_MAX])
        await _change(plane, pb.ChangeBackups(restore_reports=batch))


async def ensure_erasures_topic(plane: MetadataPlane) -> None:
    """Create ``__erasures`` unless it exists."""
    creation = controller_pb.EnsureErasuresTopic()
    await execute_and_wait(plane, controller_pb.ExecuteRequest(ensure_erasures_topic=creation))


async def begin_erasure(plane: MetadataPlane, erasure: pb.Erasure) -> int:
    """Begin an erasure whose offsets are in ``__erasures``, and return its number."""
    await _change(plane, pb.ChangeBackups(erasure=erasure))
    known = plane.image.backups.erasures.values()
    return next(item.number for item in known if item.erasure_id == erasure.erasure_id)


async def report_erasure(plane: MetadataPlane, report: pb.ErasureReport) -> None:
    """Report that this broker has finished a pass."""
    await _change(plane, pb.ChangeBackups(erasure_report=report))


async def report_backup_erased(plane: MetadataPlane, number: int) -> None:
    """Report that the continuous backup lacks the records of the erasures up to this number."""
    await _change(plane, pb.ChangeBackups(backup_erased=number))


async def _change(plane: MetadataPlane, change: pb.ChangeBackups) -> None:
    await execute_and_wait(plane, controller_pb.ExecuteRequest(change_backups=change))
