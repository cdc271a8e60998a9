"""Gathers the progress of erasures from the brokers and the archive."""

from millstream.v1 import erasure_service_pb2 as pb
from millstream_metadata.image import Image
from millstream_server.archive.store.old_versions import old_versions_advice
from millstream_server.erasure.broker.context import ErasureContext
from millstream_server.erasure.broker.version_checks import VersionChecks
from millstream_server.erasure.status import numbers_of, statuses_of
from millstream_server.runtime.rpc.access import TOPIC, Access

# The response must arrive before the client's timeout, even if the archive is unreachable.
_CHECKS_S = 10.0


class StatusCollector:
    """An erasure is complete only when the archive's bucket has no old versions from it."""

    def __init__(self, context: ErasureContext, checks: VersionChecks) -> None:
        self._context = context
        self._checks = checks

    async def list_erasures(self, access: Access) -> pb.ListErasuresResponse:
        """Serve `ListErasures`. The image is read last, so that a follow-up shows either in a
        broker's response or in the image. Raises ServiceError."""
        brokers = await self._context.describe_brokers()
        await self._context.routing.refresh()
        image = self._context.image
        statuses = [
            status
            for status in statuses_of(image, brokers)
            if all(access.permits(TOPIC, name) for name in status.topics)
        ]
        has_archive = bool(image.archive.archive_id)
        await self._checks.refresh(_CHECKS_S)
        for status in statuses:
            if has_archive and status.is_complete:
                self._apply_verdicts(image, status)
        return pb.ListErasuresResponse(erasures=statuses, has_archive=has_archive)

    def _apply_verdicts(self, image: Image, status: pb.ErasureStatus) -> None:
        verdicts = list(map(self._checks.verdicts.get, numbers_of(image, status.number)))
        archive = self._context.replicas.context.archiving
        if archive.is_configured and any(verdicts):
            status.old_versions_url = archive.url
            problem = self._checks.deletion_problem or old_versions_advice(archive.url)
            _wait_for_bucket(status, problem)
        elif None in verdicts:
            problem = self._checks.problem
            _wait_for_bucket(status, f"cannot check the bucket for old versions yet: {problem}")


def _wait_for_bucket(status: pb.ErasureStatus, problem: str) -> None:
    status.is_complete = False
    status.waits_for_backup = True
    status.backup_problem = problem
