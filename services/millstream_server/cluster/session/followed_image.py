"""The metadata image that a node follows, with its subscribers and waiting callers."""

import asyncio

import structlog

from millstream_metadata.commands.apply import apply_entry
from millstream_metadata.delta import Delta, delta_between
from millstream_metadata.image import EMPTY_IMAGE, Image
from millstream_metadata.image_codec import decode_image
from millstream_metadata.metadata_version import OLDEST_VERSION
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_protocol.v1 import metadata_command_pb2 as pb_command
from millstream_server.cluster.metadata_plane import Subscriber, Unsubscribe

_log = structlog.get_logger()


class ImageGapError(Exception):
    """The stream skipped an entry, or this node's image is wrong: a new snapshot is needed."""


class FollowedImage:
    """Holds the image, which never returns to an older version, even after a switch to another
    metadata node (invariant 3, node sessions). It stays empty until the cluster has the metadata
    version ``OLDEST_VERSION``, so no other part of a node has to handle a lower one."""

    def __init__(self, waiters_max: int) -> None:
        self._waiters_max = waiters_max
        self._waiters: dict[asyncio.Future[None], int] = {}
        self._subscribers: list[Subscriber] = []
        self._stopped = False
        self._received = EMPTY_IMAGE
        self.image: Image = EMPTY_IMAGE

    def subscribe(self, subscriber: Subscriber) -> Unsubscribe:
        """Call ``subscriber`` after every change of the image, and at once if an image is known."""
        self._subscribers.append(subscriber)
        if self.image.version:
            self._notify(subscriber, delta_between(EMPTY_IMAGE, self.image))

        def unsubscribe() -> None:
            if subscriber in self._subscribers:
                self._subscribers.remove(subscriber)

        return unsubscribe

    async def wait_for_version(self, version: int, timeout_ms: int) -> Image:
        """Return the image once it has at least this version. Raises ServiceError."""
        if self.image.version >= version:
            return self.image
        if self._stopped:
            raise ServiceError(Reason.NODE_SHUTTING_DOWN, "the node is shutting down")
        if len(self._waiters) >= self._waiters_max:
            raise ServiceError(Reason.THROTTLED, "too many callers are waiting for the metadata")
        reached: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiters[reached] = version
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                await reached
        except TimeoutError:
            raise ServiceError(
                Reason.TIMED_OUT,
                f"the metadata is at version {self.image.version} and has not reached {version}; "
                "nothing was changed",
            ) from None
        finally:
            self._waiters.pop(reached, None)
        return self.image

    def take_snapshot(self, data: bytes) -> None:
        """Replace the image by a serialised one unless that is older. Raises CorruptImageError or
        NewerMetadataError."""
        image = decode_image(data)
        if image.version > self._received.version:
            self._step(delta_between(self._received, image))

    def take_entries(self, response: pb.WatchImageResponse) -> None:
        """Apply the entries that end at ``response.version``, except those already applied. Raises
        ImageGapError or NewerMetadataError."""
        steps = [
            len(pb_command.MetadataEntry.FromString(entry).commands) for entry in response.entries
        ]
        version = response.version - sum(steps)
        for entry, step in zip(response.entries, steps, strict=True):
            version += step
            if version <= self._received.version:
                continue  # already received from the previous metadata node
            if version - step != self._received.version:
                raise ImageGapError(
                    f"version {version} does not follow version {self._received.version}"
                )
            delta = apply_entry(self._received, entry).delta
            if delta.image.version != version:
                raise ImageGapError(
                    f"an entry resulted in version {delta.image.version} instead of {version}"
                )
            self._step(delta)

    def stop(self) -> None:
        """Fail all waiting callers with NODE_SHUTTING_DOWN."""
        self._stopped = True
        for waiter in list(self._waiters):
            if not waiter.done():
                waiter.set_exception(
                    ServiceError(Reason.NODE_SHUTTING_DOWN, "the node is shutting down")
                )

    def _step(self, delta: Delta) -> None:
        self._received = delta.image
        if delta.image.metadata_version < OLDEST_VERSION:
            return
        if delta.previous is not self.image:
            delta = delta_between(self.image, delta.image)
        self.image = delta.image
        for subscriber in tuple(self._subscribers):
            self._notify(subscriber, delta)
        for waiter, version in list(self._waiters.items()):
            if version <= self.image.version and not waiter.done():
                waiter.set_result(None)

    def _notify(self, subscriber: Subscriber, delta: Delta) -> None:
        try:
            subscriber(delta)
        except Exception:  # noqa: BLE001 - one subscriber must not stop the image
            _log.exception("handling a metadata change failed", version=delta.image.version)
