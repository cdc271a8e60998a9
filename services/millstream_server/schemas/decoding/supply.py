"""Runs a worker's task until the worker has had the schemas of its records."""

from collections.abc import Awaitable, Callable

from millstream_metadata.schemas import SchemaRegistry
from millstream_server.schemas.decoding.registry import RegistryNeeded

#: Runs a task with a revision, and with an encoded registry or no bytes. The worker calls
#: ``KnownSchemas.update`` and ``at`` with them. Raises RegistryNeeded if the worker did.
type Attempt[Result] = Callable[[int, bytes], Awaitable[Result]]


async def supplied[Result](attempt: Attempt[Result], registry: SchemaRegistry) -> Result:
    """Send the registry only to a worker that needs it, so that logs never pay for it."""
    try:
        return await attempt(registry.revision, b"")
    except RegistryNeeded:
        return await attempt(registry.revision, registry.encoded)


class SchemaSupply:
    """Repeats a task that has met a schema which the node's image did not have yet."""

    def __init__(
        self, registry: Callable[[], SchemaRegistry], catch_up: Callable[[], Awaitable[object]]
    ) -> None:
        """``registry`` returns that of the node's current image, and ``catch_up`` brings the image
        up to date, as ``FreshImages.catch_up`` does."""
        self._registry = registry
        self._catch_up = catch_up

    async def run[Result](
        self, attempt: Attempt[Result], met_unknown: Callable[[Result], bool]
    ) -> Result:
        """Return the result of the last of at most three attempts.

        A record can reach this node before its schema does. The schema was registered before the
        record was written, so catching up once is enough."""
        registry = self._registry()
        result = await supplied(attempt, registry)
        if met_unknown(result):
            await self._catch_up()
            if (newer := self._registry()).revision > registry.revision:
                return await attempt(newer.revision, newer.encoded)
        return result
