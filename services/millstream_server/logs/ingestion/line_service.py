"""The parts that all methods of `LineService` share. Each method serves one protocol over HTTP, and
its request holds the body of the HTTP request."""

from collections.abc import Callable
from typing import Any, Protocol

from millstream.v1 import line_service_pb2
from millstream_server.runtime.rpc.access import Operation, topics
from millstream_server.runtime.rpc.account import WRITING
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows
from millstream_server.runtime.rpc.table import CallTable

#: The limit of a body as it is sent. Each protocol has another limit for the decompressed body.
BODY_BYTES_MAX = 15 * 1024 * 1024

_DEFAULT_TOPIC = "logs"
_DESCRIPTOR = line_service_pb2.DESCRIPTOR.services_by_name["LineService"]


class LineRequest(Protocol):
    """A request of any method of `LineService`."""

    topic: str


def topic_of(request: LineRequest) -> str:
    """Return the topic that a request writes to."""
    return request.topic or _DEFAULT_TOPIC


def line_service_with(
    method: str,
    handler: Callable[[Any, Any, Caller], Any],
    *,
    api: str,
    http_paths: tuple[str, ...],
) -> ServiceRows:
    """Return `LineService` with the row of one method. Its callers need permission to write to the
    request's topic, and are subject to the write quotas."""
    row = MethodRow(
        method,
        handler,
        Operation.WRITE,
        lambda request: topics([topic_of(request)]),
        api=api,
        quotas=WRITING,
        gathers=True,
        request_bytes_max=BODY_BYTES_MAX,
        http_paths=http_paths,
    )
    return ServiceRows(_DESCRIPTOR, row)


def register_unserved(table: CallTable, service: ServiceRows) -> None:
    """Reject the calls of a result of ``line_service_with``, until a broker serves them."""
    message = "this node does not have the broker role: send the lines to a broker"
    for row in service.rows.values():
        table.add_unserved(service.name, row, message)
