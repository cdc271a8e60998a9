"""Gives the requests that clients send to a share group's coordinator access to its queues."""

from collections.abc import Awaitable, Callable

from millstream_metadata.image import Image
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.cluster.coordinators import retry_while
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.kafka.groups.local_groups import WAIT_S, LocalGroups
from millstream_server.kafka.port.roles import CoordinatorParts
from millstream_server.queues.coordinator.coordinator import QueueCoordinator
from millstream_server.queues.coordinator.shards import ensure_queue_shards
from millstream_server.queues.state.group import ShareGroup

# The longest wait for the creation of the internal topic.
_CREATION_MS = 2_000


class LocalQueues:
    """The queues of this node's coordinator, if it has one. All methods raise ServiceError.

    As in Kafka, an id that only has settings is not a share group yet.
    """

    def __init__(
        self, plane: MetadataPlane, coordinator: CoordinatorParts | None, groups: LocalGroups
    ) -> None:
        #: The consumer groups of the same coordinator.
        self.groups = groups
        self._plane = plane
        self._coordinator = coordinator

    @property
    def image(self) -> Image:
        """The node's image."""
        return self._plane.image

    async def call[T](self, work: Callable[[QueueCoordinator], Awaitable[T]]) -> T:
        """Run a request, and wait briefly for a shard that is loading."""
        if self._coordinator is None:
            raise ServiceError(Reason.NOT_COORDINATOR, "this node is not a group coordinator")
        queues = self._coordinator.queues
        return await retry_while(lambda: work(queues), WAIT_S)

    async def find(self, group_id: str) -> ShareGroup | None:
        """Return the share group with this id, if there is one."""

        async def look(queues: QueueCoordinator) -> ShareGroup | None:
            return queues.calls.runtime(group_id).groups().get(group_id)

        if not self.image.queue_shards:
            return None
        try:
            group = await self.call(look)
        except ServiceError as error:
            if error.reason is Reason.INVALID_GROUP_ID:
                return None
            raise
        return group if group is not None and group.epoch else None

    async def get(self, group_id: str) -> ShareGroup:
        """Like ``find``, but raises ServiceError UNKNOWN_GROUP instead of returning None."""
        if (group := await self.find(group_id)) is None:
            raise ServiceError(Reason.UNKNOWN_GROUP, f"there is no share group {group_id!r}")
        return group

    async def all(self, *, must_be_complete: bool) -> list[ShareGroup]:
        """Return the share groups of this node, sorted by id. A shard that is still loading after
        a brief wait is skipped, or fails the call if the list must be complete."""

        async def check_loaded(queues: QueueCoordinator) -> None:
            _, loading = queues.shards.count()
            if loading:
                raise ServiceError(Reason.COORDINATOR_LOADING, "the queues are being loaded")

        if self._coordinator is None:
            return []
        try:
            await self.call(check_loaded)
        except ServiceError:
            if must_be_complete:
                raise
        shards = self._coordinator.queues.shards.serving()
        groups = [group for shard in shards for group in shard.groups().values() if group.epoch]
        return sorted(groups, key=lambda group: group.group_id)

    async def ensure_shards(self) -> None:
        """Create the internal topic of queues on first use."""
        await ensure_queue_shards(self._plane, _CREATION_MS)
