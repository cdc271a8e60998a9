"""Converts reason numbers and gRPC statuses to ``MillstreamError``.

A failed call has a ``google.rpc.ErrorInfo`` in its trailing metadata. Its reason determines the
exception, and the message never does. Failures without an ``ErrorInfo``, such as connection
failures and timeouts, are mapped by their gRPC code.
"""

from typing import Any

import grpc
from google.rpc import error_details_pb2, status_pb2

from millstream import _errors
from millstream._errors import MillstreamError
from millstream._errors.request import CredentialsPendingError
from millstream.v1 import errors_pb2

DOMAIN = "millstream.dev"
_PREFIX = "ERROR_REASON_"
_DETAILS_KEY = "grpc-status-details-bin"
#: A trailer that the client adds to a call whose retry will use another token.
CREDENTIALS_PENDING_KEY = "millstream-credentials-pending"
_UNKNOWN_CALL = (
    "; the server does not know this call: check that it is a broker, and upgrade it if it is "
    "older than this client"
)
_ADVICE = {
    name.removeprefix("RETRY_ADVICE_"): number for name, number in errors_pb2.RetryAdvice.items()
}


def _with_code(base: type[MillstreamError]) -> list[type[MillstreamError]]:
    below = [kind for direct in base.__subclasses__() for kind in _with_code(direct)]
    return [base, *below] if "code" in vars(base) else below


# Built once, at import: it must not include subclasses that applications define.
CLASS_BY_CODE = {kind.code: kind for kind in _with_code(MillstreamError)}

_CODE_BY_STATUS = {
    grpc.StatusCode.DEADLINE_EXCEEDED: "TIMED_OUT",
    grpc.StatusCode.INVALID_ARGUMENT: "INVALID_REQUEST",
    grpc.StatusCode.UNIMPLEMENTED: "UNSUPPORTED",
    grpc.StatusCode.PERMISSION_DENIED: "PERMISSION_DENIED",
    grpc.StatusCode.UNAUTHENTICATED: "UNAUTHENTICATED",
    grpc.StatusCode.RESOURCE_EXHAUSTED: "REQUEST_TOO_LARGE",
    grpc.StatusCode.INTERNAL: "INTERNAL",
    grpc.StatusCode.UNKNOWN: "INTERNAL",
}


def code_of(number: int) -> str:
    """The name of a reason number; ``"INTERNAL"`` for numbers that this version does not know."""
    try:
        return errors_pb2.ErrorReason.Name(number).removeprefix(_PREFIX)  # type: ignore[arg-type]
    except ValueError:
        return "INTERNAL"


def from_reason(
    number: int,
    message: str = "",
    retry: int = 0,
    *,
    indeterminate: bool | None = None,
    retry_after_ms: int = 0,
) -> MillstreamError:
    """The error for the ``ErrorReason`` and the ``RetryAdvice`` of a partial result."""
    kind = CLASS_BY_CODE[code_of(number)]
    error = kind(message, indeterminate=indeterminate, retry_after_ms=retry_after_ms)
    _take_advice(error, retry)
    return error


def _take_advice(error: MillstreamError, retry: int) -> None:
    """Apply the server's retry advice, if it sent any.

    The advice overrides the class's defaults, because this version may not know the reason.
    """
    if retry:
        error.refresh_metadata = retry == errors_pb2.RETRY_ADVICE_AFTER_REFRESH
        error.retriable = error.refresh_metadata or retry == errors_pb2.RETRY_ADVICE_LATER


def from_code(code: str, message: str = "") -> MillstreamError:
    """The error for a reason name such as ``"UNKNOWN_TOPIC"``."""
    return CLASS_BY_CODE.get(code, _errors.InternalServerError)(message)


def from_status(error: BaseException) -> MillstreamError:
    """The error for a failed gRPC call (``grpc.RpcError`` of either API)."""
    if isinstance(error, MillstreamError):
        return error
    details: Any = getattr(error, "trailing_metadata", lambda: None)() or ()
    text: Any = getattr(error, "details", lambda: None)()
    if any(key == CREDENTIALS_PENDING_KEY for key, _ in details):
        return CredentialsPendingError(str(text))
    for key, value in details:
        if key == _DETAILS_KEY:
            found = _from_rich_status(value)
            if found is not None:
                return found
    status: Any = getattr(error, "code", lambda: None)()
    hint = _UNKNOWN_CALL if status is grpc.StatusCode.UNIMPLEMENTED else ""
    return from_code(_CODE_BY_STATUS.get(status, "UNAVAILABLE"), f"{text or error}{hint}")


def is_silence(error: BaseException) -> bool:
    """True if a call failed without a response: no connection, or a timeout."""
    status: Any = getattr(error, "code", lambda: None)()
    details: Any = getattr(error, "trailing_metadata", lambda: None)() or ()
    return status in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED) and not any(
        key == _DETAILS_KEY for key, _ in details
    )


def _from_rich_status(data: bytes) -> MillstreamError | None:
    status = status_pb2.Status.FromString(data)
    for detail in status.details:
        info = error_details_pb2.ErrorInfo()
        if detail.Unpack(info) and info.domain == DOMAIN:
            return _from_info(info, status.message)
    return None


def _from_info(info: error_details_pb2.ErrorInfo, message: str) -> MillstreamError:
    """The keys of ``info.metadata`` are documented in ``errors.proto``."""
    details = dict(info.metadata)
    advice = details.get("retry", "")
    is_indeterminate = details.get("indeterminate", "") == "true"
    delay = details.get("retry_after_ms", "")
    error = CLASS_BY_CODE.get(info.reason, _errors.InternalServerError)(
        message,
        indeterminate=is_indeterminate if is_indeterminate or advice else None,
        details=details,
        retry_after_ms=int(delay) if delay.isdecimal() else 0,
    )
    _take_advice(error, _ADVICE.get(advice, 0))
    return error
