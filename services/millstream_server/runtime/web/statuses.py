"""Encodes the status of a call for gRPC-Web and Connect. This module does no I/O."""

import base64
import json
from typing import Any

import grpc
from google.protobuf import json_format
from google.rpc import error_details_pb2, status_pb2
from msgspec import Struct

from millstream.transport.header_fields import Fields, metadata_fields, status_fields
from millstream_protocol.errors import ServiceError
from millstream_server.runtime.rpc.errors import code_and_trailers

_S = grpc.StatusCode
_DETAILS = b"grpc-status-details-bin"
# Connect's table of error codes.
_HTTP_STATUS = {
    _S.OK: 200,
    _S.CANCELLED: 499,
    _S.UNKNOWN: 500,
    _S.INVALID_ARGUMENT: 400,
    _S.DEADLINE_EXCEEDED: 504,
    _S.NOT_FOUND: 404,
    _S.ALREADY_EXISTS: 409,
    _S.PERMISSION_DENIED: 403,
    _S.RESOURCE_EXHAUSTED: 429,
    _S.FAILED_PRECONDITION: 400,
    _S.ABORTED: 409,
    _S.OUT_OF_RANGE: 400,
    _S.UNIMPLEMENTED: 501,
    _S.INTERNAL: 500,
    _S.UNAVAILABLE: 503,
    _S.DATA_LOSS: 500,
    _S.UNAUTHENTICATED: 401,
}


class Status(Struct, frozen=True):
    """The status of a completed call."""

    code: grpc.StatusCode
    message: str
    trailers: Fields

    @classmethod
    def of(cls, error: ServiceError) -> "Status":
        """Return the status of a call that fails with this error."""
        code, trailers = code_and_trailers(error)
        return cls(code, error.message, metadata_fields(trailers))

    @property
    def http_status(self) -> int:
        """The HTTP status of a unary Connect call."""
        return _HTTP_STATUS[self.code]

    @property
    def proto(self) -> status_pb2.Status:
        """The status as a ``google.rpc.Status``, with the details from its trailers."""
        packed = base64.b64decode(dict(self.trailers).get(_DETAILS, b"") + b"==")
        status = status_pb2.Status.FromString(packed)
        status.code, status.message = self.code.value[0], self.message
        return status

    @property
    def metadata(self) -> Fields:
        """The trailers without the details, which Connect sends in a separate field."""
        return [field for field in self.trailers if field[0] != _DETAILS]

    def grpc_web_trailers(self) -> bytes:
        """The last message of a gRPC-Web response."""
        fields = status_fields(self.code, self.message, self.trailers)
        return b"".join(b"%s: %s\r\n" % field for field in fields)

    def connect_error(self) -> bytes:
        """The body of a failed unary Connect call."""
        return json.dumps(self._error()).encode()

    def connect_end(self) -> bytes:
        """The last message of a Connect stream."""
        end: dict[str, Any] = {} if self.code is _S.OK else {"error": self._error()}
        for name, value in self.metadata:
            end.setdefault("metadata", {}).setdefault(name.decode(), []).append(value.decode())
        return json.dumps(end).encode()

    def _error(self) -> dict[str, Any]:
        code = "canceled" if self.code is _S.CANCELLED else self.code.name.lower()
        details = [_detail(detail) for detail in self.proto.details]
        return {"code": code, "message": self.message, "details": details}


def _detail(packed: Any) -> dict[str, Any]:
    value = base64.b64encode(packed.value).rstrip(b"=").decode()
    detail = {"type": packed.TypeName(), "value": value}
    info = error_details_pb2.ErrorInfo()
    if packed.Unpack(info):  # for callers without a library for Protobuf
        detail["debug"] = json_format.MessageToDict(info)
    return detail
