"""The open ``WatchCluster`` streams of this node's clients."""

import asyncio
from collections.abc import AsyncIterator

from millstream.v1 import metadata_service_pb2 as public
from millstream_metadata.delta import Delta
from millstream_metadata.topics import topic_config
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.cluster.config import ClusterConfig
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.cluster.serving.cluster_watch import ClusterWatch, in_parts
from millstream_server.cluster.serving.history import ClusterHistory
from millstream_server.runtime.rpc.access import Access

_CHECK_INTERVAL_S = 0.5
# A client that accepts stale metadata keeps its stream for this many checks while the quorum is
# unreachable. It then has to try another node.
_CHECKS_MAX = 20


class WatchStreams:
    """Serves the streams, and closes them when this node cannot reach the quorum."""

    def __init__(self, plane: MetadataPlane, config: ClusterConfig) -> None:
        self._plane = plane
        self._config = config
        # Maps the future that closes each stream to the number of failed checks that the stream
        # still tolerates.
        self._checks_left: dict[asyncio.Future[ServiceError], int] = {}
        self._timer: asyncio.TimerHandle | None = None

    async def watch(
        self, request: public.WatchClusterRequest, access: Access, listener: str
    ) -> AsyncIterator[public.WatchClusterResponse]:
        """Yields everything watched, then its changes. Raises ServiceError."""
        if len(request.topics) > self._config.watch_topics_max:
            raise ServiceError(
                Reason.INVALID_REQUEST,
                f"a watch can name at most {self._config.watch_topics_max} topics",
            )
        if len(self._checks_left) >= self._config.watches_max:
            raise ServiceError(
                Reason.THROTTLED, "too many clients are watching the cluster through this node"
            )
        try:
            seen = ClusterHistory.decode(request.history) if request.history else None
        except ValueError as error:
            raise ServiceError(Reason.INVALID_REQUEST, str(error)) from None
        watch = ClusterWatch(
            request.topics,
            all_topics=request.all_topics,
            voters=tuple(self._plane.voters.items()),
            access=access,
            listener=listener,
        )
        changed = asyncio.Event()

        def note(delta: Delta) -> None:
            if watch.note(delta):
                changed.set()

        ended: asyncio.Future[ServiceError] = asyncio.get_running_loop().create_future()
        ended.add_done_callback(lambda _: changed.set())
        self._checks_left[ended] = _CHECKS_MAX if request.accept_out_of_touch else 0
        self._schedule_check()
        unsubscribe = None
        try:
            await self._plane.wait_for_version(1)
            if not request.accept_out_of_touch and not self._plane.in_touch():
                raise out_of_touch()
            if seen is not None and seen.version > self._plane.image.version:
                await self._catch_up()
            unsubscribe = self._plane.subscribe(note)
            changed.clear()
            first = watch.first(self._plane.image, seen)
            defaults = topic_config.settings({}, self._config.topic_configs)
            first.default_max_message_bytes = defaults.max_message_bytes
            for part in in_parts(first):
                yield part
            while True:
                await changed.wait()
                if ended.done():
                    raise ended.result()
                # A topic can be recreated within this delay, and its producers would not know.
                if not watch.has_removed_topics:
                    await asyncio.sleep(self._config.watch_gather_ms / 1000)
                changed.clear()
                for part in in_parts(watch.take(self._plane.image)):
                    yield part
        finally:
            self._checks_left.pop(ended, None)
            if unsubscribe is not None:
                unsubscribe()

    async def _catch_up(self) -> None:
        """Wait for the quorum's current image. A client that is still ahead of it has seen a
        history that a restore has replaced."""
        if not self._plane.in_touch():
            raise out_of_touch()
        await self._plane.read_barrier(timeout_ms=self._config.call_timeout_ms)

    def end_all(self, error: ServiceError) -> None:
        """End all streams with this error."""
        self._end(error, checks=_CHECKS_MAX + 1)

    def _schedule_check(self) -> None:
        if self._timer is None and self._checks_left:
            self._timer = asyncio.get_running_loop().call_later(_CHECK_INTERVAL_S, self._check)

    def _check(self) -> None:
        self._timer = None
        if not self._plane.in_touch():
            self._end(out_of_touch(), checks=1)
        self._schedule_check()

    def _end(self, error: ServiceError, *, checks: int) -> None:
        for ended, left in self._checks_left.items():
            self._checks_left[ended] = left - checks
            if left < checks and not ended.done():
                ended.set_result(error)


def out_of_touch() -> ServiceError:
    """The error of a node that cannot reach the metadata quorum."""
    return ServiceError(
        Reason.UNAVAILABLE,
        "this node cannot reach the metadata quorum; try another node",
        indeterminate=False,
    )
