"""Measures what retention would delete from a log, without deleting it."""

import asyncio
from collections.abc import Callable
from functools import partial

from msgspec.structs import replace

from millstream_server.broker.replicas.registry import Replicas
from millstream_server.runtime.system.interfaces import T
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.model.retention import Expired


async def measure_expired(
    replicas: Replicas,
    log: Log,
    retention_ms: int | None,
    retention_bytes: int | None,
    now_ms: int,
) -> Expired | None:
    """Return the part of a log that exceeds these limits, or None if the log cannot be read."""
    config = replace(log.config, retention_ms=retention_ms, retention_bytes=retention_bytes)
    return await measure(replicas, log, partial(log.expired, config, now_ms))


async def measure(replicas: Replicas, log: Log, job: Callable[[], T]) -> T | None:
    """Run a job on the writer thread. Return its result, or None if the log cannot be read."""
    if log.failure is not None:
        return None
    measured: asyncio.Future[T | None] = asyncio.get_running_loop().create_future()

    def done(result: T | None, error: StorageError | None) -> None:
        if error is not None and (replica := replicas.by_key.get(log.key)) is not None:
            replica.note_failure(error)
        if not measured.done():
            measured.set_result(result)

    replicas.context.writer.run(log, job, done)
    return await measured
