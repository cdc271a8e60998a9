"""Reads sealed records without a broker or a worker process."""

from collections.abc import Callable

from millstream_server.storage.log.log import Log
from millstream_server.storage.log.log_reader import accept_fill
from millstream_server.storage.log.sealed_reads import UnfilledError


def filled[T](log: Log, read: Callable[..., T], *arguments: object, **keywords: object) -> T:
    """Call a method such as ``log.read``, and run the jobs that it needs as a broker would."""
    while True:
        try:
            return read(*arguments, **keywords)
        except UnfilledError as error:
            from millstream_server.sealing.worker.run import run_job  # Most tests need no pyarrow.

            accept_fill(log, error.fill, run_job(error.fill.job, log.directory.files))
