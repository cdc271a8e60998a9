"""Gathers the progress of erasures from the brokers and the archive."""

import asyncio

from millstream.v1 import erasure_service_pb2 as pb
from millstream_metadata.image import Image
from millstream_server.archive.manifests.names import root_of
from millstream_server.archive.store.errors import StoreError
from millstream_server.archive.store.interface import ObjectStore
from millstream_server.archive.store.old_versions import (
    old_versions_advice,
    old_versions_remain,
    witness_key,
)
from millstream_server.broker.erasing.context import ErasingContext
from millstream_server.broker.erasing.rules.status import statuses_of
from millstream_server.runtime.rpc.access import TOPIC, Access

# The response must arrive before the client's timeout, even if the archive is unreachable.
_CHECKS_S = 10.0


class Statuses:
    """An erasure is complete only when the archive's bucket has no old versions from it."""

    def __init__(self, context: ErasingContext) -> None:
        self._context = context
        # The erasures that have left no old versions, by number.
        self._without_versions: set[int] = set()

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
        archive = self._context.replicas.context.archive
        if has_archive:
            await self._check_versions(archive.store if archive else None, image, statuses)
        return pb.ListErasuresResponse(erasures=statuses, has_archive=has_archive)

    async def _check_versions(
        self, store: ObjectStore | None, image: Image, statuses: list[pb.ErasureStatus]
    ) -> None:
        """Check the newest erasures first. Those that are not reached count as incomplete."""
        unchecked = [
            status
            for status in statuses
            if status.is_complete and status.number not in self._without_versions
        ]
        cause = f"broker {self._context.routing.node_id} has no archive.url"
        try:
            async with asyncio.timeout(_CHECKS_S):
                while store is not None and unchecked:
                    await self._check(store, image, unchecked[-1])
                    unchecked.pop()
        except TimeoutError:
            cause = "the archive did not respond in time"
        except StoreError as error:
            cause = str(error)
        for status in unchecked:
            _wait_for_bucket(status, f"cannot check the bucket for old versions: {cause}")

    async def _check(self, store: ObjectStore, image: Image, status: pb.ErasureStatus) -> None:
        if await old_versions_remain(store, witness_key(root_of(image), status.number)):
            status.old_versions_url = store.url
            _wait_for_bucket(status, old_versions_advice(store.url))
        else:
            self._without_versions.add(status.number)


def _wait_for_bucket(status: pb.ErasureStatus, problem: str) -> None:
    status.is_complete = False
    status.waits_for_backup = True
    status.backup_problem = problem
