"""Passes the outcome of an append to its request."""

import structlog

from millstream.transport.tracebacks import without_tracebacks
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.state.appends import Append

_log = structlog.get_logger()


def failure_of(error: BaseException, *, indeterminate: bool) -> ServiceError:
    """Return the error with which an append fails. Any exception but a ServiceError is a bug, which
    is logged, and after which the append may have been stored if ``indeterminate`` is set."""
    if isinstance(error, ServiceError):
        return without_tracebacks(error)
    _log.error("an append failed", exc_info=error)
    message = f"{type(error).__name__}: {error}"
    return ServiceError(Reason.INTERNAL, message, indeterminate=indeterminate)


def complete(append: Append, error: ServiceError | None) -> None:
    """Call ``append.done``. If that raises an exception, the append's request fails. The exception
    never reaches the caller, which may be completing the appends of other clients too."""
    try:
        append.done(append, error)
    except Exception as bug:  # noqa: BLE001
        _abort(append, failure_of(bug, indeterminate=True))


def _abort(append: Append, failure: ServiceError) -> None:
    try:
        if append.abort is not None:
            append.abort(failure)
        else:
            append.done(append, failure)
    except Exception:  # noqa: BLE001
        _log.exception("cannot fail the request of an append")
