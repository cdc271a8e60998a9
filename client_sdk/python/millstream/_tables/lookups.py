"""Looks up the schemas that a consumer's tables need."""

import asyncio
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from millstream._client.async_client import AsyncClient
from millstream._client.schema_methods import GET_SCHEMA, GET_SCHEMA_VERSION
from millstream._errors import PermissionDeniedError, UnavailableError, UnknownResourceError
from millstream._typed.decoding import lookup_request
from millstream.record.schema_ids import SchemaKey
from millstream.v1 import schema_service_pb2 as pb

if TYPE_CHECKING:
    from millstream._tables.columns import Columns

# An unknown schema is looked up again after this time, because it may have been imported.
_UNKNOWN_FOR_MS = 10_000


async def look_up(client: AsyncClient, key: SchemaKey) -> pb.GetSchemaResponse | None:
    """Return a schema, or None if the registry has none that this client may read."""
    try:
        return await client.call(GET_SCHEMA, lookup_request(key))
    except UnknownResourceError:
        return None


async def look_up_latest(client: AsyncClient, topic: str) -> pb.GetSchemaResponse | None:
    """Return the latest schema of a topic's values, if there is one that this client may read."""
    try:
        request = pb.GetSchemaVersionRequest(subject=f"{topic}-value")
        found = await client.call(GET_SCHEMA_VERSION, request)
    except UnknownResourceError, PermissionDeniedError:
        return None
    return await look_up(client, found.version.id)


def check_not_restored(client: AsyncClient, restores: int) -> None:
    """Raise UnavailableError if the ids of schemas may have changed their meaning."""
    if client.cluster.restores != restores:
        raise UnavailableError("the cluster was restored from a backup or emptied")


class ConsumedTables:
    """Decodes the batches of ``consume_arrow``. A topic's columns grow with its records."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self._restores = client.cluster.restores
        self._schemas: dict[SchemaKey, pb.GetSchemaResponse | None] = {}
        self._columns: dict[str, Columns] = {}
        self._forget_unknown_at_ms = 0.0
        # It outlasts a poll, so that polls with short timeouts make progress too.
        self._lookup: asyncio.Task[None] | None = None

    def decode(self, batch: Any) -> Any:
        """Return a batch's fields. Returns None if it must be read again after ``wait``."""
        from millstream._tables.columns import Columns

        if self._restores != self._client.cluster.restores:
            self._restores, self._schemas, self._columns = self._client.cluster.restores, {}, {}
        topic = batch["topic"][0].as_py()
        if topic not in self._columns:
            self._columns[topic] = Columns(self._schemas)
        columns = self._columns[topic]
        if missing := columns.missing(batch):
            self._lookup = self._lookup or asyncio.create_task(self._look_up(missing))
            return None
        columns.observe(batch)
        decoded = columns.decode(batch).replace_schema_metadata(batch.schema.metadata)
        if self._client.now_ms() >= self._forget_unknown_at_ms:
            for key in [key for key, schema in self._schemas.items() if schema is None]:
                del self._schemas[key]
        return decoded

    async def wait(self, timeout_ms: int | None) -> bool:
        """Wait for a lookup in progress, and raise its error. Returns False on a timeout."""
        if (lookup := self._lookup) is not None:
            await asyncio.wait([lookup], timeout=None if timeout_ms is None else timeout_ms / 1000)
            if not lookup.done():
                return False
            self._lookup = None
            if not lookup.cancelled():
                lookup.result()
        return True

    def close(self) -> None:
        """Stop a lookup in progress. No poll will raise its error."""
        if self._lookup is not None and not self._lookup.cancel() and not self._lookup.cancelled():
            self._lookup.exception()

    async def _look_up(self, keys: Sequence[SchemaKey]) -> None:
        schemas = self._schemas  # A restore replaces them.
        for key in keys:
            schemas[key] = await look_up(self._client, key)
        self._forget_unknown_at_ms = self._client.now_ms() + _UNKNOWN_FOR_MS
