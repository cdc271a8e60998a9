"""Reads and changes the catalog for the servicers of one broker."""

from collections.abc import Awaitable, Callable

from msgspec import Struct, field

from millstream_metadata.image import Image
from millstream_protocol.v1.controller_service_pb2 import AlterCatalog, ExecuteRequest
from millstream_protocol.v1.metadata_command_pb2 import ChangeCatalog
from millstream_server.catalog.limits import check_limits
from millstream_server.catalog.optimistic_writes import OptimisticWrites
from millstream_server.catalog.permissions import CatalogPermissions
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.system.interfaces import Clock
from millstream_server.runtime.text.log_topics import LogTopics
from millstream_server.security.authorization.authorizer import Authorizer


class CatalogTransaction(Struct, frozen=True):
    """One caller's view of one image, and the change that is planned on it."""

    store: "CatalogStore"
    caller: Caller
    permissions: CatalogPermissions
    image: Image
    now_ms: int
    change: ChangeCatalog = field(default_factory=ChangeCatalog)


class CatalogStore:
    """Runs on the event loop."""

    def __init__(self, authorizer: Authorizer, log_topics: LogTopics, clock: Clock) -> None:
        self.authorizer = authorizer
        self.log_topics = log_topics
        self._plane = authorizer.plane
        self.clock = clock
        self._writes = OptimisticWrites(self._plane)

    def begin(self, caller: Caller, image: Image) -> CatalogTransaction:
        """Return a transaction on an image, under the node's current ACLs."""
        permissions = CatalogPermissions(
            caller, self.authorizer.index, self.log_topics, self._plane.image
        )
        return CatalogTransaction(self, caller, permissions, image, self.clock.wall_ms())

    async def read(self, caller: Caller) -> CatalogTransaction:
        """Return a transaction on ``newest_image`` that is never committed."""
        return self.begin(caller, await self.newest_image())

    async def newest_image(self) -> Image:
        """Return the image for a read, which may be stale while the quorum is unreachable."""
        await self.authorizer.images.catch_up()
        return await self._plane.wait_for_version(1)

    async def change[Response](
        self,
        plan: Callable[[CatalogTransaction], Awaitable[Response]],
        caller: Caller,
        *,
        validate_only: bool = False,
    ) -> Response:
        """Commit the change that ``plan`` fills in, and return its result. If another broker has
        changed the catalog meanwhile, ``plan`` is called again. Raises ServiceError."""

        async def prepare(image: Image) -> tuple[ExecuteRequest | None, Response]:
            transaction = self.begin(caller, image)
            response = await plan(transaction)
            change = transaction.change
            permissions = transaction.permissions
            limited_owner = None if permissions.is_admin else permissions.principal
            check_limits(image.catalog, change, limited_owner)
            if validate_only or not change.ByteSize():
                return None, response
            change.revision = image.catalog.revision + 1
            return ExecuteRequest(alter_catalog=AlterCatalog(change=change)), response

        return await self._writes.write(prepare, caller)
