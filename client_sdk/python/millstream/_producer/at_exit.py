"""Handles producers that are still open when the program exits."""

from collections.abc import Callable

from millstream._loggers import get_logger
from millstream._producer.unreported import UnreportedFailures

_log = get_logger("millstream")
# How long an exiting program waits while no record is being delivered.
STALL_TIMEOUT_S = 5.0


def send_the_last(left: int, flush: Callable[[float], int]) -> int:
    """Send the records that are still buffered at exit, and log a warning.

    Returns the number of records that could not be delivered.
    """
    # Logging comes second, because SIGTERM may have stopped a thread that holds its lock.
    before, left = left, flush(STALL_TIMEOUT_S)
    _log.warning(
        "the program is exiting with undelivered records (%d); sending them now. Close the "
        "producer, or use it in a with statement",
        before,
    )
    while 0 < left < before:
        before, left = left, flush(STALL_TIMEOUT_S)
    if left:
        _log.error("records that were not delivered: %d", left)
    return left


def report_the_last(unreported: UnreportedFailures, undelivered: int) -> bool:
    """Log the failure that ``close`` would have raised. Returns True if the program has failed,
    which the owner of a producer with ``ignore_failures`` decides itself."""
    if (failure := unreported.take()) is not None:
        _log.error("the program is exiting with an unreported failure: %s", failure)
    return unreported.is_enabled and (failure is not None or undelivered > 0)


def give_up_the_last(left: int) -> None:
    """Log that these records can no longer be sent."""
    _log.error(
        "the event loop stopped with undelivered records (%d); close the producer, or use it in "
        "an async with statement",
        left,
    )


def abort_the_last(abort: Callable[[float], None]) -> None:
    """Abort the transaction that is still open at exit, and log a warning."""
    _log.warning("the program is exiting with an open transaction; aborting it")
    abort(STALL_TIMEOUT_S)


def give_up_the_transaction() -> None:
    """Log that the open transaction can no longer be aborted."""
    _log.error(
        "the event loop stopped with an open transaction, which holds back consumers until "
        "transaction.timeout.ms; close the producer, or use it in an async with statement"
    )
