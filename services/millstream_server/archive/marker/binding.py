"""Binds a cluster to its archive, and checks that this broker's URL still leads to that archive.

The first broker writes a marker with a random id in its name, and then stores the id in the
metadata. An unmounted share, another bucket, or a folder that the brokers do not share lacks that
marker. A broker recreates it only in a store that has the cluster's newest objects. An operator can
replace a lost archive with one that has a new id, and thereby a new root, so no broker touches the
old objects if they return.
"""

import asyncio
import contextlib
from random import Random

import msgspec
import structlog

from millstream_metadata.image import Image
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.archive.manifests.loader import ManifestLoader
from millstream_server.archive.manifests.names import cluster_folder, root_of
from millstream_server.archive.marker.recognition import witness_keys
from millstream_server.archive.marker.usability import UsabilityTracker
from millstream_server.archive.store.errors import MissingObjectError, StoreError, StoreErrorCause
from millstream_server.archive.store.interface import ObjectStore
from millstream_server.archive.store.opening import probe
from millstream_server.cluster.archive_calls import bind_archive
from millstream_server.cluster.metadata_plane import NodePlane

_log = structlog.get_logger()
_MARKER_VERSION = 1
_RETRY_S = 2.0
_POLL_S = 0.1
# Unlike an outage, these causes show that the URL does not lead to the archived records.
_ABSENT = (
    StoreErrorCause.WRONG_ARCHIVE,
    StoreErrorCause.MISSING_BUCKET,
    StoreErrorCause.MISSING_FOLDER,
)


def marker_key(cluster_id: str, archive_id: str) -> str:
    """Return the key of an archive's marker."""
    return f"{cluster_folder(cluster_id)}/markers/{archive_id}.json"


def startup_error(error: StoreError) -> ServiceError:
    """Return the error with which a node fails to start."""
    return ServiceError(Reason.INVALID_CONFIG, f"archive.url is unusable: {error}; {error.action}")


class ArchiveBinding:
    """A broker's access to the archive, and the result of its latest checks."""

    def __init__(
        self, store: ObjectStore, cluster: NodePlane, random: Random, check_interval_ms: int
    ) -> None:
        self.store = store
        self.manifests = ManifestLoader(store)
        # True if the latest check found the marker.
        self.usable = False
        # True if the marker was found, and has not been found missing since. An outage does not
        # change this, so that the segments that have passed their check can still be evicted.
        self.allows_local_deletion = False
        self._cluster = cluster
        self._random = random
        self._interval_s = check_interval_ms / 1000
        self._usability = UsabilityTracker(self._interval_s)
        # Names this process's probe, and its marker if the cluster has none yet.
        self._own_id = random.randbytes(8).hex()
        self._has_spare_marker = False
        self._is_probed = False
        self._marker_error: StoreError | None = None
        self._write_error: StoreError | None = None
        self._logged_cause: StoreErrorCause | None = None
        # Checks are numbered, so that a slow one cannot overwrite the result of a later one.
        self._checks_begun = 0
        self._newest_result = 0
        self._checked = asyncio.Event()
        self._failed = asyncio.Event()

    @property
    def problem(self) -> StoreError | None:
        """Why the archive cannot be used, or cannot be written to."""
        return self._marker_error or self._write_error

    def steadily_usable(self) -> bool | None:
        """Return ``usable`` if it has been unchanged for a while, and otherwise None."""
        return self._usability.steady(asyncio.get_running_loop().time())

    async def confirm(self) -> None:
        """Check now that the archive has the cluster's marker. Raises StoreError."""
        image = self._cluster.image
        if not image.archive.archive_id:
            raise self.problem or StoreError(
                StoreErrorCause.FAILED, "the archive has no marker yet"
            )
        key = marker_key(image.cluster_id, image.archive.archive_id)
        self.store.marker_key = key
        self._checks_begun += 1
        number = self._checks_begun
        error = None
        try:
            await self._find_marker(image, key)
        except StoreError as caught:
            error = caught
        if number > self._newest_result:
            self._newest_result = number
            self._note_marker(error)
        if error is not None:
            raise error

    async def _find_marker(self, image: Image, key: str) -> None:
        try:
            await self.store.get(key)  # The response to HEAD would not name a failure's cause.
        except MissingObjectError:
            if not await self._recognizes(image):
                raise StoreError(
                    StoreErrorCause.WRONG_ARCHIVE,
                    f"{self.store.url} is not this cluster's archive: it lacks the marker {key}",
                ) from None
            await self._put_marker(image.archive.archive_id)
            _log.warning(
                "the archive's marker was missing, and was written again",
                path=key,
                action="remove any lifecycle rule that expires current objects, because it will "
                "also delete records; then run `millstream backup verify`",
            )
        except StoreError as error:
            if (
                error.cause is not StoreErrorCause.COLD
            ):  # A cold marker exists, and health reports its class.
                raise

    async def _recognizes(self, image: Image) -> bool:
        """Return True if the store is the cluster's current archive. Raises StoreError."""
        keys = witness_keys(image)
        if not keys:
            return await self._has_objects(root_of(image))
        try:
            for key in keys:
                await self.store.size(key)
        except StoreError as error:
            if error.cause not in (StoreErrorCause.MISSING_OBJECT, StoreErrorCause.WRONG_ARCHIVE):
                raise
            return False
        return True

    async def _has_objects(self, folder: str) -> bool:
        try:
            return await anext(self.store.objects(folder), None) is not None
        except StoreError as error:
            if error.cause is not StoreErrorCause.WRONG_ARCHIVE:
                raise
            return False

    async def replace_lost(self) -> bool:
        """Bind the cluster to a new, empty archive at the same URL, and return True.

        The new id clears all pointers and tombstones in the metadata. If the store still has any of
        the cluster's data, that archive keeps its id and gets its marker back, and the result is
        False. Raises ServiceError unless the store responds, and lacks the current marker.
        """
        try:
            return await self._replace_lost()
        except StoreError as error:
            message = f"the archive cannot be replaced: {error}; {error.action}"
            raise ServiceError(Reason.INVALID_REQUEST, message) from error

    async def _replace_lost(self) -> bool:
        lost_id = self._cluster.image.archive.archive_id
        try:
            await self.confirm()
        except StoreError as error:
            if error.cause is not StoreErrorCause.WRONG_ARCHIVE:
                raise
        else:
            raise ServiceError(
                Reason.INVALID_REQUEST,
                f"the archive is not lost: {self.store.url} has this cluster's marker",
            )
        is_lost = not await self._has_objects(f"{root_of(self._cluster.image)}/data")
        if is_lost:
            new_id = self._random.randbytes(8).hex()
            await self._put_marker(new_id)
            await bind_archive(self._cluster, new_id, lost_id)
            _log.warning("the archive was replaced", reason=f"an operator declared {lost_id} lost")
        else:
            await self._put_marker(lost_id)
            _log.warning(
                "an incomplete archive was accepted", reason="an operator declared it lost"
            )
        self._is_probed = False
        await self.check()
        return is_lost

    async def check_at_startup(self) -> None:
        """Raise ServiceError if a cluster's first archive is unusable, which is most likely a
        mistake in the settings. Once a cluster has an archive, an outage must not delay or prevent
        the start of its nodes. ``run`` must be running, and the node must have a session."""
        if self._cluster.image.archive.archive_id:
            return
        await self._checked.wait()
        if self.problem is not None and not self._cluster.image.archive.archive_id:
            raise startup_error(self.problem)

    async def run(self) -> None:
        """Bind the cluster to the archive, and keep checking the marker."""
        while True:
            if self._cluster.image.archive.archive_id or self._cluster.in_session():
                await self.check()
                self._checked.set()
            if self.problem is not None:
                await asyncio.sleep(min(_RETRY_S, self._interval_s))
            elif self.usable:
                self._failed.clear()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(self._interval_s):
                        await self._failed.wait()
            else:
                await asyncio.sleep(_POLL_S)

    async def check(self) -> None:
        """Check the marker, and the permissions until they have been found complete."""
        with contextlib.suppress(StoreError):
            if not self._cluster.image.archive.archive_id:
                await self._prepare()
            # Nothing is written to a store that may belong to another cluster.
            await self.confirm()
            await self._prepare()

    async def _prepare(self) -> None:
        """Perform the writes that are still due. Raises StoreError."""
        try:
            if not self._is_probed:
                folder = cluster_folder(self._cluster.image.cluster_id)
                await probe(self.store, f"{folder}/probes/{self._own_id}")
                self._is_probed = True
            await self._bind()
            self._write_error = None
        except StoreError as error:
            self._write_error = error
            raise
        finally:
            self._log_change()

    async def _bind(self) -> None:
        image = self._cluster.image
        key = marker_key(image.cluster_id, self._own_id)
        archive_id = image.archive.archive_id
        if archive_id:
            if archive_id == self._own_id:
                self._has_spare_marker = False
            elif self._has_spare_marker:  # Another broker's marker won.
                self._has_spare_marker = bool(await self.store.delete([key]))
        else:
            self._has_spare_marker = True
            await self._put_marker(self._own_id)
            try:
                await bind_archive(self._cluster, self._own_id)
            except ServiceError as error:
                _log.warning("cannot store the archive's id in the metadata yet", reason=str(error))
                await asyncio.sleep(min(_RETRY_S, self._interval_s))

    async def _put_marker(self, archive_id: str) -> None:
        cluster_id = self._cluster.image.cluster_id
        marker = {"version": _MARKER_VERSION, "cluster_id": cluster_id, "archive_id": archive_id}
        await self.store.put(marker_key(cluster_id, archive_id), msgspec.json.encode(marker))

    def _note_marker(self, error: StoreError | None) -> None:
        self._marker_error = error
        self.usable = error is None
        self._usability.note(asyncio.get_running_loop().time(), usable=self.usable)
        if error is None or error.cause in _ABSENT:
            self.allows_local_deletion = self.usable
        if error is not None:
            self._failed.set()
        self._log_change()

    def _log_change(self) -> None:
        problem = self.problem
        cause = None if problem is None else problem.cause
        if cause is self._logged_cause:
            return
        self._logged_cause = cause
        if problem is None:
            _log.info("the archive is usable again")
        else:
            _log.error("cannot use the archive", reason=str(problem), action=problem.action)
