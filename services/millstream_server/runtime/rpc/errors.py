"""Converts a ``ServiceError`` to a gRPC status with ``google.rpc.ErrorInfo``, and back."""

from collections.abc import Iterable
from typing import Any, NoReturn

import grpc
from google.rpc import error_details_pb2, status_pb2

from millstream.v1 import errors_pb2
from millstream_protocol.errors import Reason, ServiceError

DOMAIN = "millstream.dev"
_ADVICE_PREFIX = "RETRY_ADVICE_"
# The transport's text for a failed connection attempt continues with the address.
_NOT_CONNECTED = "failed to connect to all addresses"
_STATUS_CODES = {code.value[0]: code for code in grpc.StatusCode}


class PlainStatus(Exception):
    """Ends a call with a status that has no reason. It is for standard services whose
    specification defines their statuses, such as health checking."""

    def __init__(self, code: grpc.StatusCode, message: str) -> None:
        super().__init__(message)
        self.code = code
        self.message = message


class _NotConnected(ServiceError):
    """Another node cannot be reached. Its address belongs to the first listener, so it appears in
    ``str()`` for logs, but not in the message for clients."""

    def __init__(self, text: str) -> None:
        super().__init__(Reason.UNAVAILABLE, "the node failed to connect to another node")
        self._text = text

    def __str__(self) -> str:
        return f"{self.reason}: {self._text}"


def was_not_sent(error: ServiceError) -> bool:
    """True if a call to another node failed because no connection could be made."""
    return isinstance(error, _NotConnected) or error.message.startswith(_NOT_CONNECTED)


def add_advice(results: Iterable[Any]) -> None:
    """Set the retry advice of every failed partial result."""
    for result in results:
        if result.error and not result.retry:
            result.retry = Reason.of_number(result.error).retry


def status_of(error: ServiceError) -> status_pb2.Status:
    """The gRPC status of an error, with details. Its metadata may override the retry advice."""
    status = status_pb2.Status(code=error.reason.grpc_code, message=error.message)
    advice = errors_pb2.RetryAdvice.Name(error.reason.retry).removeprefix(_ADVICE_PREFIX)
    metadata = {"retry": advice, **error.metadata}
    if error.indeterminate:
        metadata["indeterminate"] = "true"
    if error.retry_after_ms:
        metadata["retry_after_ms"] = str(error.retry_after_ms)
    status.details.add().Pack(
        error_details_pb2.ErrorInfo(reason=error.reason, domain=DOMAIN, metadata=metadata)
    )
    if error.retry_after_ms:  # OTLP exporters read the delay from this standard detail
        retry = error_details_pb2.RetryInfo()
        retry.retry_delay.FromMilliseconds(error.retry_after_ms)
        status.details.add().Pack(retry)
    return status


def code_and_trailers(error: ServiceError) -> tuple[grpc.StatusCode, tuple[tuple[str, bytes]]]:
    """The status code and the trailing metadata of a call that fails with an error."""
    details = status_of(error).SerializeToString()
    return _STATUS_CODES[error.reason.grpc_code], (("grpc-status-details-bin", details),)


async def abort(context: grpc.aio.ServicerContext[Any, Any], error: ServiceError) -> NoReturn:
    """End a call with the error's status."""
    code, trailers = code_and_trailers(error)
    context.set_trailing_metadata(trailers)
    await context.abort(code, error.message)


def code_of(context: grpc.aio.ServicerContext[Any, Any]) -> grpc.StatusCode:
    """The current status of a call; OK if none was set."""
    # grpc.aio may return a number even if the status was set as a member of StatusCode.
    code: Any = context.code()
    if isinstance(code, grpc.StatusCode):
        return code
    return _STATUS_CODES.get(code, grpc.StatusCode.UNKNOWN) if code else grpc.StatusCode.OK


def error_of(call_error: grpc.RpcError, *, with_address: bool = False) -> ServiceError:
    """The error of a failed call to another node; UNAVAILABLE if the call failed without one of our
    reasons. Pass ``with_address`` only if the error goes to a client of the first listener."""
    details = getattr(call_error, "trailing_metadata", lambda: None)() or ()
    for key, value in details:
        if key == "grpc-status-details-bin":
            status = status_pb2.Status.FromString(value)
            for detail in status.details:
                info = error_details_pb2.ErrorInfo()
                if (
                    detail.Unpack(info)
                    and info.domain == DOMAIN
                    and info.reason in Reason.__members__
                ):
                    return _error_of_info(info, status.message)
    code = getattr(call_error, "code", lambda: None)()
    text = getattr(call_error, "details", lambda: None)() or str(call_error)
    if code == grpc.StatusCode.DEADLINE_EXCEEDED:
        return ServiceError(Reason.TIMED_OUT, text)
    if code == grpc.StatusCode.INVALID_ARGUMENT:
        return ServiceError(Reason.INVALID_REQUEST, text)
    if text.startswith(_NOT_CONNECTED) and not with_address:
        return _NotConnected(text)
    return ServiceError(Reason.UNAVAILABLE, text)


def _error_of_info(info: error_details_pb2.ErrorInfo, message: str) -> ServiceError:
    metadata = dict(info.metadata)
    metadata.pop("retry", None)
    indeterminate = metadata.pop("indeterminate", "") == "true"
    delay = metadata.pop("retry_after_ms", "")
    return ServiceError(
        Reason(info.reason),
        message,
        metadata,
        indeterminate=indeterminate,
        retry_after_ms=int(delay) if delay.isdecimal() and len(delay) < 10 else 0,
    )


async def raise_status(call: grpc.aio.Call) -> None:
    """Raise ServiceError if a call ended with an error."""
    code = await call.code()
    if code == grpc.StatusCode.OK:
        return
    raise error_of(
        grpc.aio.AioRpcError(
            code,
            await call.initial_metadata(),
            await call.trailing_metadata(),
            details=await call.details(),
        )
    )
