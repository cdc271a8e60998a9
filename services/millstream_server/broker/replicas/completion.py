"""Passes the outcome of an append to its request."""

import structlog

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.state.appends import Append

_log = structlog.get_logger()


def complete(append: Append, error: ServiceError | None) -> None:
    """Call ``append.done``. If that raises an exception, the append's request fails. The exception
    never reaches the caller, which may be completing the appends of other clients too."""
    try:
        append.done(append, error)
    except Exception as bug:  # noqa: BLE001
        _log.exception("the callback of an append failed")
        message = f"{type(bug).__name__}: {bug}"
        _abort(append, ServiceError(Reason.INTERNAL, message, indeterminate=True))


def _abort(append: Append, failure: ServiceError) -> None:
    try:
        if append.abort is not None:
            append.abort(failure)
        else:
            append.done(append, failure)
    except Exception:  # noqa: BLE001
        _log.exception("cannot fail the request of an append")
