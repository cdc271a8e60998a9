"""Describes the failures of the continuous backup, all of which are retried."""

import structlog

from millstream_protocol.errors import ServiceError
from millstream_server.archive.store.errors import StoreError
from millstream_server.storage.model.errors import StorageError

_log = structlog.get_logger()


def reason_of(error: Exception) -> str:
    """Return a failure's cause for operators. Log the traceback of an unexpected one."""
    if isinstance(error, StoreError):
        return f"{error}; {error.action}"
    if isinstance(error, ServiceError):
        return error.message
    if not isinstance(error, StorageError | OSError):
        _log.error("the continuous backup failed unexpectedly", exc_info=error)
    return str(error) or type(error).__name__
