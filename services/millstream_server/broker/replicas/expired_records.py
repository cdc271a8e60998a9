"""Measures what retention would delete from a log, without deleting it."""

from functools import partial

from msgspec.structs import replace

from millstream_metadata.clock.timeline import Timeline
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.writer_jobs import try_on_writer
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.retention import ExpiredPart


async def measure_expired(
    replicas: Replicas,
    log: Log,
    retention_ms: int | None,
    retention_bytes: int | None,
    now: Timeline,
) -> ExpiredPart | None:
    """Return the part of a log that exceeds these limits, or None if the log cannot be read."""
    config = replace(log.config, retention_ms=retention_ms, retention_bytes=retention_bytes)
    return await try_on_writer(replicas, log, partial(log.expired, config, now))
