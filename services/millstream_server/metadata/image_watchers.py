"""The followers of a metadata node's image, each with a bounded queue of committed entries."""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Callable, Iterator

from millstream_metadata.image import Image
from millstream_metadata.image_codec import encode_image, image_chunks
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb

_ENTRIES_PER_MESSAGE_MAX = 256


class _Watcher:
    def __init__(self) -> None:
        # (version after the entry, entry)
        self.queue: deque[tuple[int, bytes]] = deque()
        self.queue_bytes = 0
        self.wake = asyncio.Event()
        self.end: ServiceError | None = None

    def finish(self, error: ServiceError) -> None:
        self.end = error
        self.wake.set()


class ImageWatchers:
    """Sends committed entries to the followers. A follower that is too slow is dropped; it
    reconnects and starts with a snapshot."""

    def __init__(
        self, *, watchers_max: int, queue_bytes_max: int, chunk_bytes: int, pulse_ms: int
    ) -> None:
        self._watchers_max = watchers_max
        self._queue_bytes_max = queue_bytes_max
        self._chunk_bytes = chunk_bytes
        self._pulse_ms = pulse_ms
        # In the order in which they connected, which is the order of sending.
        self._watchers: dict[_Watcher, None] = {}
        self._snapshot: tuple[int, bytes] | None = None

    @property
    def count(self) -> int:
        """Number of followers."""
        return len(self._watchers)

    def publish(self, version: int, entry: bytes) -> None:
        """Queue an applied entry for all followers. ``version`` is the image's version after the
        entry."""
        for watcher in tuple(self._watchers):
            watcher.queue.append((version, entry))
            watcher.queue_bytes += len(entry)
            if watcher.queue_bytes > self._queue_bytes_max:
                watcher.queue.clear()
                self._drop(watcher, "the follower fell too far behind")
            else:
                watcher.wake.set()

    def drop_all(self, reason: str) -> None:
        """End every watch after it has sent what was published. Followers reconnect here or
        elsewhere and get a snapshot."""
        for watcher in tuple(self._watchers):
            self._drop(watcher, reason)

    async def watch(self, newest: Callable[[], Image]) -> AsyncGenerator[pb.WatchImageResponse]:
        """Yields the image, then everything published from now on, and a pulse whenever nothing was
        published for a while. ``newest`` returns the published image.

        Raises ServiceError UNAVAILABLE when the follower is dropped, THROTTLED when there are too
        many.
        """
        if len(self._watchers) >= self._watchers_max:
            raise ServiceError(
                Reason.THROTTLED, f"the limit of {self._watchers_max} metadata watchers is reached"
            )
        watcher = _Watcher()
        self._watchers[watcher] = None
        try:
            for response in self._snapshot_of(newest()):
                yield response
            while True:
                try:
                    async with asyncio.timeout(self._pulse_ms / 1000):
                        await watcher.wake.wait()
                except TimeoutError:
                    yield pb.WatchImageResponse(version=newest().version)
                watcher.wake.clear()
                while watcher.queue:
                    yield _next_response(watcher, self._chunk_bytes)
                if watcher.end is not None:
                    raise watcher.end
        finally:
            self._watchers.pop(watcher, None)

    def _snapshot_of(self, image: Image) -> Iterator[pb.WatchImageResponse]:
        # Kept for the next follower: after a failover all of them connect at once.
        if self._snapshot is None or self._snapshot[0] != image.version:
            self._snapshot = (image.version, encode_image(image))
        data = self._snapshot[1]
        left_bytes = len(data)
        for chunk in image_chunks(data, self._chunk_bytes):
            left_bytes -= len(chunk)
            yield pb.WatchImageResponse(
                version=image.version,
                image_chunk=chunk,
                image_complete=not left_bytes,
                pulse_interval_ms=self._pulse_ms,
            )

    def _drop(self, watcher: _Watcher, reason: str) -> None:
        self._watchers.pop(watcher, None)
        watcher.finish(ServiceError(Reason.UNAVAILABLE, reason))


def _next_response(watcher: _Watcher, space_bytes: int) -> pb.WatchImageResponse:
    response = pb.WatchImageResponse()
    while watcher.queue and len(response.entries) < _ENTRIES_PER_MESSAGE_MAX and space_bytes > 0:
        version, entry = watcher.queue.popleft()
        space_bytes -= len(entry)
        watcher.queue_bytes -= len(entry)
        response.entries.append(entry)
        response.version = version
    return response
