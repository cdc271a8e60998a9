"""Awaits a job of the writer thread."""

import asyncio
from collections.abc import Callable

from millstream_server.broker.replicas.registry import Replicas
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.writer import DirectoryWriter


async def run_on_writer[T](writer: DirectoryWriter, log: Log, job: Callable[[], T]) -> T | None:
    """Run a job after everything that was submitted for the log so far. Raises StorageError."""
    finished: asyncio.Future[T | None] = asyncio.get_running_loop().create_future()

    def done(result: T | None, error: StorageError | None) -> None:
        if finished.done():  # the caller was cancelled
            return
        if error is not None:
            finished.set_exception(error)
        else:
            finished.set_result(result)

    writer.run(log, job, done)
    return await finished


async def try_on_writer[T](replicas: Replicas, log: Log, job: Callable[[], T]) -> T | None:
    """Like ``run_on_writer``, but report a failure to the log's replica and return None."""
    if log.failure is not None:
        return None
    try:
        return await run_on_writer(replicas.context.writer, log, job)
    except StorageError as error:
        if (replica := replicas.by_key.get(log.key)) is not None:
            replica.note_failure(error)
        return None
