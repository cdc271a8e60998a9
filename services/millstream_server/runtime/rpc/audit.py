"""The audit log: one line for each administrative call that changes something, also if it is
refused.

Everyday calls of applications are left out. So are calls that another node has forwarded: the node
that the client called logs them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Any, TypeVar

import grpc
import structlog
from google.protobuf import descriptor_pool, message_factory
from google.protobuf.message import Message

from millstream.transport.forwarding import CLIENT
from millstream.v1 import metadata_service_pb2 as metadata
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.rpc.errors import error_of
from millstream_server.runtime.rpc.method_handlers import behaviour_of, rebuild

if TYPE_CHECKING:
    from millstream_server.runtime.rpc.callers import Callers, Context
    from millstream_server.runtime.rpc.method_handlers import Handler

_log = structlog.get_logger("audit")
_Response = TypeVar("_Response")
# The name of a topic id, or the id in hex.
Names = Callable[[bytes], str]

# Calls with side effects that are not administrative.
EVERYDAY = frozenset(
    {
        "Produce",
        "Publish",
        "Session",
        "CommitOffsets",
        "OpenRequestSession",
        "AllocateProducerId",
        # These have side effects only if auto.create.topics.enable is set.
        "DescribeTopics",
        "FindCoordinator",
    }
)
# After these errors the client calls another node, or calls again soon. Only that call is logged.
_ELSEWHERE = frozenset({Reason.NOT_COORDINATOR, Reason.COORDINATOR_LOADING})
_ENTRIES_MAX = 100
_TEXT_MAX = 300


def _clipped(text: str) -> str:
    """Shorten a text: a client may send megabytes instead of a name."""
    return text if len(text) <= _TEXT_MAX else f"{text[:_TEXT_MAX]}…"


def _listed(entries: Iterable[str]) -> list[str]:
    """The first entries, and how many more there are."""
    named = list(entries)
    more = [f"and {len(named) - _ENTRIES_MAX} more"] if len(named) > _ENTRIES_MAX else []
    return [*map(_clipped, named[:_ENTRIES_MAX]), *more]


def _elected(request: Any, names: Names) -> Iterator[str]:
    for one in request.partitions:
        by = f" by replica {one.replica_id}" if one.HasField("replica_id") else ""
        yield f"{names(one.topic_id)}-{one.partition}{by}"


def _reassigned(request: Any, names: Names) -> Iterator[str]:
    for one in request.partitions:
        place = f"{names(one.topic_id)}-{one.partition}"
        if one.replica_ids:
            yield f"{place} to {','.join(map(str, one.replica_ids))}"
        elif one.replication_factor:
            yield f"{place} to {one.replication_factor} replicas"
        else:
            yield f"{place} cancelled"


def _deleted_records(request: Any) -> Iterator[str]:
    for one in request.deletions:
        before = f"before {one.before_offset}" if one.HasField("before_offset") else "all"
        yield f"{one.topic}-{one.partition} {before}"


def _reset_offsets(request: Any, names: Names) -> Iterator[str]:
    if request.HasField("to"):
        kind = request.to.WhichOneof("kind") or "no position"
        value = getattr(request.to, kind, True)
        for topic in request.topics or ("all committed offsets",):
            yield f"{topic} to {kind if value is True else f'{kind} {value}'}"
    for one in request.offsets:
        yield f"{one.topic or names(one.topic_id)}-{one.partition} to {one.offset}"


def _deleted_offsets(request: Any, names: Names) -> Iterator[str]:
    for one in request.partitions:
        for number in one.partitions:
            yield f"{one.topic or names(one.topic_id)}-{number}"


def _kind(request: Any) -> str:
    name = metadata.ElectionKind.Name(request.kind) if request.kind < 3 else "unknown"
    return name.removeprefix("ELECTION_KIND_").lower()


# The log keys for the request of each method.
DETAILS: dict[str, Callable[[Any, Names], dict[str, Any]]] = {
    "CreateTopic": lambda request, names: {
        "topic": _clipped(request.name),
        "partition_count": request.partition_count,
        "replication_factor": request.replication_factor,
        "configs": _listed(f"{key}={value}" for key, value in request.configs.items()),
    },
    "DeleteTopic": lambda request, names: {"topic": names(request.topic_id)},
    "CreatePartitions": lambda request, names: {
        "topic": names(request.topic_id),
        "partition_count": request.partition_count,
    },
    "AlterConfigs": lambda request, names: {
        "topic": _clipped(request.topic),
        "configs": _listed(f"{key}={value}" for key, value in request.set.items()),
        "configs_unset": _listed(request.unset),
    },
    "UnregisterNode": lambda request, names: {"target_node_id": request.node_id},
    "ElectLeaders": lambda request, names: {
        "kind": _kind(request),
        "partitions": _listed(_elected(request, names) if request.partitions else ["all"]),
    },
    "AlterPartitionReassignments": lambda request, names: {
        "partitions": _listed(_reassigned(request, names))
    },
    "DecommissionBroker": lambda request, names: {
        "target_node_id": request.node_id,
        "cancel": request.cancel,
    },
    "DrainBroker": lambda request, names: {"target_node_id": request.node_id},
    "DeleteRecords": lambda request, names: {"partitions": _listed(_deleted_records(request))},
    "ResetOffsets": lambda request, names: {
        "group": _clipped(request.group_id),
        "partitions": _listed(_reset_offsets(request, names)),
    },
    "DeleteOffsets": lambda request, names: {
        "group": _clipped(request.group_id),
        "partitions": _listed(_deleted_offsets(request, names)),
    },
    "DeleteGroup": lambda request, names: {"group": _clipped(request.group_id)},
}


class AuditInterceptor(grpc.aio.ServerInterceptor):
    """Wraps the handlers of audited methods, once per method."""

    def __init__(self, callers: Callers, names: Names) -> None:
        self._callers = callers
        self._names = names
        self._wrapped: dict[str, Handler] = {}

    async def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], Awaitable[Handler | None]],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> Handler | None:
        """Return the method's handler. If the method is audited, it logs a line after each call."""
        path = handler_call_details.method
        method = path.rpartition("/")[2]
        if not path.startswith("/millstream.v1.") or method not in DETAILS:
            return await continuation(handler_call_details)
        if path not in self._wrapped:
            handler = await continuation(handler_call_details)
            if handler is None:  # this node does not serve it
                return handler
            self._wrapped[path] = rebuild(
                handler,
                self._audited(path, method, behaviour_of(handler)),
                handler.request_deserializer,
                handler.response_serializer,
            )
        return self._wrapped[path]

    def _audited(self, path: str, method: str, behaviour: Any) -> Any:
        name = path.removeprefix("/").replace("/", ".")
        output = descriptor_pool.Default().FindMethodByName(name).output_type
        response_type: Any = message_factory.GetMessageClass(output)

        async def call(request: Any, context: Context) -> Any:
            if self._is_forwarded(request, context):
                return await behaviour(request, context)
            # The names in the caller's certificate; none on a plaintext port.
            who = next(iter(context.peer_identities() or ()), b"").decode(errors="replace")
            line = _Line(method, request, who, context.peer(), self._names)
            try:
                response = await behaviour(request, context)
            except asyncio.CancelledError:
                line.cancelled()
                raise
            except BaseException:
                line.failed(error_of(context))  # type: ignore[arg-type]  # it has the same methods
                raise
            line.answered(
                response_type.FromString(response) if type(response) is bytes else response
            )
            return response

        return call

    def _is_forwarded(self, request: Any, context: Context) -> bool:
        marked = any(key == CLIENT for key, _ in context.invocation_metadata() or ())
        return (marked or getattr(request, "forwarded", False)) and self._callers.is_a_node(context)


async def audited(
    method: str,
    request: Message,
    work: Awaitable[_Response],
    *,
    who: str,
    address: str,
    names: Names,
) -> _Response:
    """Await the work of a call that came by another protocol, and log it as the gRPC call
    ``method`` with ``request``. The work refuses by raising ServiceError. ``who``: the name in the
    caller's certificate, if any."""
    line = _Line(method, request, who, address, names)
    try:
        response = await work
    except asyncio.CancelledError:
        line.cancelled()
        raise
    except ServiceError as error:
        line.failed(error)
        raise
    line.answered(response)
    return response


class _Line:
    """The line of one call. Made before the call, because a deleted topic no longer has a name."""

    def __init__(self, method: str, request: Any, who: str, address: str, names: Names) -> None:
        self._method = method
        self._who = who or address
        self._address = address
        self._names = names
        self._details: dict[str, Any] = {"dry_run": bool(getattr(request, "validate_only", False))}
        if isinstance(request, Message):  # else an error, because the request could not be parsed
            self._details |= DETAILS[method](request, lambda topic_id: _clipped(names(topic_id)))

    def cancelled(self) -> None:
        self._write("unknown", "the client cancelled before the response")

    def failed(self, error: ServiceError) -> None:
        if error.reason not in _ELSEWHERE:
            self._write("unknown" if error.indeterminate else "refused", _clipped(str(error)))

    def answered(self, response: Any) -> None:
        # Some calls return one result per partition.
        refused = [
            f"{getattr(one, 'topic', '') or self._names(one.topic_id)}-{one.partition} "
            f"{Reason.of_number(one.error)}: {one.message}"
            for one in getattr(response, "results", ())
            if one.error
        ]
        result = "partly refused" if refused else "done"
        if refused and len(refused) == len(response.results):
            result = "refused"
        self._write(result, "; ".join(_listed(refused)))

    def _write(self, result: str, reason: str) -> None:
        _log.info(
            "audit",
            action=self._method,
            who=self._who,
            address=self._address,
            result=result,
            reason=reason,
            **self._details,
        )
