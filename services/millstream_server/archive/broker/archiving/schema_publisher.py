"""Copies each schema to the archive, so that its records can be decoded without the cluster."""

import asyncio
from contextlib import suppress

import structlog

from millstream.shared.backoff import Backoff
from millstream_metadata.delta import Delta
from millstream_metadata.image import Image
from millstream_protocol.v1.schema_record_pb2 import SchemaRecord
from millstream_server.archive.broker.state.context import ArchiverContext
from millstream_server.archive.manifests.names import root_of
from millstream_server.archive.schema_objects import encode_schema, schema_name, schemas_folder
from millstream_server.archive.store.errors import MissingObjectError

_log = structlog.get_logger()
_SCHEMAS_AT_ONCE = 8
# A listing finds the objects that were lost, for example to a lifecycle rule.
_LISTING_INTERVAL_S = 3600


class SchemaPublisher:
    """One broker does this, but it is harmless if two brokers do."""

    def __init__(self, context: ArchiverContext) -> None:
        self._context = context
        self._cluster = context.broker.cluster
        self._retry = Backoff(context.interval_ms)
        self._has_work = asyncio.Event()
        # The folder that was listed, and the ids whose objects it has.
        self._folder = ""
        self._listed_s = 0.0
        self._published: set[int] = set()

    async def run(self) -> None:
        """Follow the registry until the task is cancelled."""
        unsubscribe = self._cluster.subscribe(self._image_changed)
        try:
            while True:
                with suppress(TimeoutError):
                    async with asyncio.timeout(_LISTING_INTERVAL_S):
                        await self._has_work.wait()
                self._has_work.clear()
                await self._try_to_publish()
        finally:
            unsubscribe()

    def _image_changed(self, delta: Delta) -> None:
        before, after = delta.previous, delta.image
        if after.schemas.schemas and (
            after.schemas.schemas is not before.schemas.schemas
            or after.archive.archive_id != before.archive.archive_id
            or delta.changed_node_ids
            or delta.removed_nodes
        ):
            self._has_work.set()

    async def _try_to_publish(self) -> None:
        context = self._context
        image = self._cluster.image
        is_responsible = context.maintainer_id == context.broker.node_id
        if not (is_responsible and image.archive.archive_id and image.schemas.schemas):
            return
        try:
            await self._publish_missing(image)
        except Exception as error:  # noqa: BLE001 - every failure is counted and retried
            context.note_failure(self._retry, "publishing schemas", error)
            await asyncio.sleep(
                max(0, self._retry.retry_at_ms - context.clock.monotonic_ms()) / 1000
            )
            self._has_work.set()
        else:
            self._retry.reset()

    async def _publish_missing(self, image: Image) -> None:
        context = self._context
        schemas = image.schemas.schemas
        folder = schemas_folder(root_of(image))
        now_s = context.broker.loop_time()
        if folder != self._folder or now_s - self._listed_s >= _LISTING_INTERVAL_S:
            await context.archive.confirm()  # An unmounted share would look empty.
            names = set(await context.names_in(folder))
            self._published = {each for each in schemas if schema_name(each) in names}
            self._folder = folder
            self._listed_s = now_s
        missing_ids = sorted(schemas.keys() - self._published)
        if missing_ids:
            await context.archive.confirm()
        for start in range(0, len(missing_ids), _SCHEMAS_AT_ONCE):
            group = missing_ids[start : start + _SCHEMAS_AT_ONCE]
            results = await asyncio.gather(
                *(self._publish(schemas[each]) for each in group), return_exceptions=True
            )
            for error in filter(None, results):
                raise error

    async def _publish(self, record: SchemaRecord) -> None:
        """An object is never replaced, because archived records may depend on it."""
        store = self._context.archive.store
        key = f"{self._folder}/{schema_name(record.id)}"
        data = encode_schema(record)
        try:
            stored = await store.get(key)
        except MissingObjectError:
            await store.put(key, data)
        else:
            if stored != data:
                _log.error(
                    "the archive has a different schema with the same id",
                    path=key,
                    action="a copy or an earlier state of this cluster wrote it; if none of its "
                    "records are needed, delete the object",
                )
        self._published.add(record.id)
