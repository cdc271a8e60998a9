"""Serves `GroupCoordinatorService` on every broker and coordinator.

A group belongs to the node that owns its shard. Other nodes forward calls to that node, at most
once. So a client without an SDK, or a person with a command-line tool, can call any node. SDKs find
the coordinator themselves and get NOT_COORDINATOR instead: otherwise their members would stay
connected through a node in between. Forwarded calls get it too, so they are not forwarded again.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Protocol

import grpc
from google.protobuf.message import Message

from millstream.v1 import group_coordinator_service_pb2 as pb
from millstream_metadata.image import NodeState
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.cluster.config import ClusterConfig
from millstream_server.cluster.coordinators import (
    check_group_id,
    retry_while,
)
from millstream_server.cluster.fan_out import TIMEOUT_S
from millstream_server.cluster.groups.lag_collection import collect_lag
from millstream_server.cluster.groups.router import CoordinatorRouter
from millstream_server.cluster.groups.skip_previews import DecodeRecord
from millstream_server.cluster.groups.skipping import RecordSkips
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.cluster.serving.listener_addresses import grpc_address
from millstream_server.cluster.serving.watch_streams import out_of_touch
from millstream_server.runtime.network.addresses import join_address
from millstream_server.runtime.network.channels import Dial, dial_plaintext
from millstream_server.runtime.rpc.access import (
    ANY_GROUP,
    ANY_TOPIC,
    GROUP,
    TRANSACTIONAL_ID,
    Access,
    Operation,
    Resource,
    Resources,
    ResourceType,
    always,
    groups,
    one_group,
    topics,
)
from millstream_server.runtime.rpc.audit import Audit, Names, clipped, listed, position_text
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.errors import error_of, raise_status
from millstream_server.runtime.rpc.forwarding import call_options
from millstream_server.runtime.rpc.rows import MethodRow, RequestStream, ServiceRows
from millstream_server.runtime.rpc.table import CallTable

# A node without a session does not pass these on. It may have been frozen while the client retried
# on another node, and they would discard the offsets that the group has committed since.
_NEED_SESSION = frozenset({"ResetOffsets", "ResetPartition", "DeleteOffsets", "DeleteGroup"})
# The maximum number of forwarded member streams. One connection carries 1000 calls; a further call
# would wait without an error.
_RELAYS_MAX = 900
# The responses of a cluster in which no group has been used yet.
_NO_OFFSETS: Mapping[str, Callable[[], Message]] = {
    "FetchOffsets": pb.FetchOffsetsResponse,
    "DeleteOffsets": pb.DeleteOffsetsResponse,
}


class LocalCoordinator(Protocol):
    """The group coordinator on this node."""

    def serves(self, group_id: str) -> bool:
        """True if the group's shard is loaded here."""

    async def answer(self, method: str, request: Any, access: Access) -> Message:
        """Serve a unary call. Raises ServiceError."""

    async def session(self, first: Any, caller: Caller, stream: RequestStream) -> None:
        """Serve a member whose first message has been read. Raises ServiceError."""


class GroupFront:
    """Serves calls for the groups of this node, and forwards the others. Runs on the event loop."""

    def __init__(
        self,
        plane: MetadataPlane,
        node_id: int,
        config: ClusterConfig,
        *,
        local: LocalCoordinator | None,
        decode: DecodeRecord | None = None,
        dial: Dial = dial_plaintext,
        relays_max: int = _RELAYS_MAX,
    ) -> None:
        """``local`` is None on a broker that is not a coordinator, and ``decode`` on a coordinator
        that is not a broker."""
        self._plane = plane
        self._node_id = node_id
        self._config = config
        self._local = local
        self._router = CoordinatorRouter(plane, node_id, config, dial)
        self._skips = RecordSkips(plane, self._router, config, self._reset_for_skip, decode)
        self._relays_max = relays_max
        # Calls to coordinators for the forwarded member streams, and the tasks that forward their
        # messages.
        self._forwarded: set[Any] = set()
        self._relays: set[asyncio.Task[None]] = set()
        self._stopping = False

    def register(self, table: CallTable) -> None:
        """Add the service to a table of calls."""
        table.add(GROUP_SERVICE, self)

    async def stop(self) -> None:
        """End the forwarded streams; members get NODE_SHUTTING_DOWN."""
        self._stopping = True
        for relay in self._relays:
            relay.cancel()
        if self._relays:
            await asyncio.wait(self._relays)
        await self._router.close()

    # Unary calls

    async def answer(self, request: Any, caller: Caller, method: str) -> Message | bytes:
        """Serve a unary call. A response from another node is returned in its serialised form."""
        # Without shards, no group was ever used. But a node that has just started may not know the
        # cluster yet: a consumer would then find no committed offsets, and reset its position.
        image = self._plane.image
        if not image.shards:
            image = await self._plane.read_barrier()
        if caller.direct:
            return await self._own_coordinator().answer(method, request, caller.access)
        if method == "ListGroups":
            return await self._list_groups(request, caller)
        check_group_id(request.group_id)
        if not image.shards:
            if method in _NO_OFFSETS:
                return _NO_OFFSETS[method]()
            if method in ("DescribeGroup", "DeleteGroup"):
                raise ServiceError(Reason.UNKNOWN_GROUP, f"there is no group {request.group_id!r}")

        async def ask(owner: NodeState | None) -> Any:
            if method in _NEED_SESSION and not self._plane.in_touch():
                raise out_of_touch()
            if owner is None:
                return await self._own_coordinator().answer(method, request, caller.access)
            return await self._forward(owner, method, request, caller)

        response: Message | bytes = await self._router.ask(request.group_id, ask)
        return response

    async def reset_partition(
        self, request: pb.ResetPartitionRequest, caller: Caller
    ) -> pb.ResetPartitionResponse:
        """Reset one partition, and audit the reset that the coordinator has made."""
        response: Any = await self.answer(request, caller, "ResetPartition")
        if isinstance(response, bytes):
            response = pb.ResetPartitionResponse.FromString(response)
        caller.add_to_audit(_made_reset(response))
        return response  # type: ignore[no-any-return]

    async def skip_record(self, request: pb.SkipRecordRequest, caller: Caller) -> Message:
        """Skip a record. This node does the work, and calls the group's coordinator as needed."""
        return await self._skips.skip(request, caller)

    async def _reset_for_skip(
        self, request: pb.ResetPartitionRequest, caller: Caller
    ) -> pb.ResetPartitionResponse:
        routed = caller._replace(direct=False)
        if request.validate_only:
            routed = routed._replace(add_to_audit=lambda fields: None)
        return await self.reset_partition(request, routed)

    async def _forward(self, owner: NodeState, method: str, request: Any, caller: Caller) -> bytes:
        timeout_s = self._config.request_timeout_ms / 1000
        path = GROUP_SERVICE.path(method)
        return await self._router.forward(owner, path, request, caller, timeout_s)

    async def _list_groups(self, request: pb.ListGroupsRequest, caller: Caller) -> Message:
        """List the groups of all coordinators; waits for a limited time for coordinators that are
        loading."""
        wait_s = {Reason.COORDINATOR_LOADING: self._config.coordinator_wait_ms / 1000}

        async def ask(node: NodeState) -> pb.ListGroupsResponse:
            if node.node_id == self._node_id:
                own: Any = await self._own_coordinator().answer(
                    "ListGroups", request, caller.access
                )
                return own  # type: ignore[no-any-return]
            answer = await self._forward(node, "ListGroups", request, caller)
            return pb.ListGroupsResponse.FromString(answer)

        coordinators = [
            node
            for node in self._plane.image.nodes.values()
            if "coordinator" in node.roles and not node.fenced
        ]
        answers = await asyncio.gather(
            *(retry_while(partial(ask, node), wait_s) for node in coordinators)
        )
        # A shard that moves meanwhile may be listed by two coordinators.
        found = {group.group_id: group for answer in answers for group in answer.groups}
        more = any(answer.next_page_token for answer in answers)
        return group_page([found[group_id] for group_id in sorted(found)], request, more=more)

    async def describe_lag(self, request: pb.DescribeLagRequest, caller: Caller) -> Message:
        """Describe the groups of all coordinators, or only this node's groups for another node
        that collects them. SDKs also get all groups, so they need not handle failed nodes."""

        async def describe_own(request: pb.DescribeLagRequest) -> Any:
            return await self._own_coordinator().answer("DescribeLag", request, caller.access)

        async def ask(node: NodeState, request: pb.DescribeLagRequest) -> Any:
            if node.node_id == self._node_id:
                return await describe_own(request)
            path = GROUP_SERVICE.path("DescribeLag")
            answer = await self._router.forward(node, path, request, caller, TIMEOUT_S)
            return pb.DescribeLagResponse.FromString(answer)

        if caller.forwarded:
            own: Message = await describe_own(request)
            return own
        image = await self._plane.wait_for_version(1, timeout_ms=round(1000 * TIMEOUT_S))
        return await collect_lag(image, request, ask)

    # Members

    async def session(self, stream: RequestStream, caller: Caller) -> None:
        """Serve the stream of a member, or relay it to the group's coordinator."""
        first = await stream.read()
        if first is grpc.aio.EOF:
            return
        relay = None if caller.direct else await self._open_relay(first, caller)
        if relay is None:
            await self._own_coordinator().session(first, caller, stream)
        else:
            await self._relay(*relay, stream)

    async def _open_relay(self, first: Any, caller: Caller) -> tuple[Any, bytes] | None:
        """Connect to the coordinator and send the join. Returns the stream and the response, or
        None if this node is the coordinator."""
        if first.WhichOneof("kind") != "join":
            raise ServiceError(Reason.INVALID_REQUEST, "kind: the first message must be a join")
        group_id = first.join.group_id
        check_group_id(group_id)

        async def join(owner: NodeState | None) -> tuple[Any, bytes] | None:
            if owner is None:
                if not self._own_coordinator().serves(group_id):
                    raise ServiceError(Reason.COORDINATOR_LOADING, "the group is being loaded")
                return None
            if len(self._forwarded) >= self._relays_max:  # before the member has joined
                address = join_address(*grpc_address(owner, caller.listener.name))
                raise ServiceError(
                    Reason.THROTTLED,
                    f"{len(self._forwarded)} members are connected through this node: connect to "
                    f"the coordinator, {address}",
                )
            channel = self._router.channel(owner)
            method: Any = channel.stream_stream(GROUP_SERVICE.path("Session"))
            call: Any = method(**call_options(caller, None))
            self._forwarded.add(call)
            call.add_done_callback(self._forwarded.discard)
            try:
                await call.write(first.SerializeToString())
                answer = await call.read()
                if answer is grpc.aio.EOF:
                    await raise_status(call)
                    raise ServiceError(Reason.UNAVAILABLE, "the coordinator closed the stream")
            except grpc.RpcError as error:
                raise error_of(error) from None
            except BaseException:
                call.cancel()
                raise
            return call, answer

        found: tuple[Any, bytes] | None = await self._router.ask(group_id, join)
        return found

    async def _relay(self, call: Any, answer: bytes, stream: RequestStream) -> None:
        """Forward messages in both directions until either side ends the stream."""
        relay = asyncio.ensure_future(_forward_messages(call, answer, stream))
        self._relays.add(relay)
        try:
            if self._stopping:
                relay.cancel()
            await asyncio.wait((relay,))
            if relay.cancelled():  # by ``stop``
                raise ServiceError(Reason.NODE_SHUTTING_DOWN, "the node is shutting down")
            relay.result()
        finally:
            relay.cancel()
            await asyncio.wait((relay,))
            self._relays.discard(relay)
            call.cancel()

    def _own_coordinator(self) -> LocalCoordinator:
        if self._local is None:
            raise ServiceError(Reason.NOT_COORDINATOR, "this node is not a group coordinator")
        return self._local


async def _forward_messages(call: Any, answer: bytes, stream: RequestStream) -> None:
    """Forward messages. Raises ServiceError if either side ends the stream with an error."""

    async def up() -> None:
        while (message := await stream.read()) is not grpc.aio.EOF:
            await call.write(message.SerializeToString())
        await call.done_writing()

    async def down(message: Any) -> None:
        while message is not grpc.aio.EOF:
            await stream.write(message)
            message = await call.read()
        await raise_status(call)

    answering = asyncio.ensure_future(down(answer))
    asking = asyncio.ensure_future(up())
    try:
        await asyncio.wait((answering, asking), return_when=asyncio.FIRST_COMPLETED)
        if not answering.done():
            # If the stream broke, reading the responses reports the error.
            with contextlib.suppress(grpc.RpcError, asyncio.InvalidStateError):
                asking.result()
        await answering
    except grpc.RpcError as error:
        raise error_of(error) from None
    finally:
        for half in (answering, asking):
            half.cancel()
        await asyncio.wait((answering, asking))


def group_page(
    groups: Sequence[pb.GroupSummary], request: pb.ListGroupsRequest, *, more: bool = False
) -> pb.ListGroupsResponse:
    """Return one page of groups, which must be sorted by id. ``more`` means that there are further
    groups beyond ``groups``. A page token is the last id of the previous page."""
    left = [group for group in groups if group.group_id > request.page_token]
    page = left[: request.page_size or len(left)]
    return pb.ListGroupsResponse(
        groups=page,
        next_page_token=page[-1].group_id if page and (more or len(left) > len(page)) else "",
    )


def _unary(
    method: str, operation: Operation, resources: Resources, audit: Audit | None = None
) -> MethodRow:
    return MethodRow(method, partial(GroupFront.answer, method=method), operation, resources, audit)


def _topics_of(entries: Iterable[Any], operation: Operation | None = None) -> list[Resource]:
    return topics((entry.topic_id or entry.topic for entry in entries), operation)


def _session_resources(request: pb.SessionRequest) -> list[Resource]:
    """Only the join names the group. The later messages of a stream apply to the same group."""
    if request.HasField("commit"):
        return _topics_of(request.commit.offsets)
    joined = one_group(request.join) if request.HasField("join") else []
    subscription = request.join if joined else request.heartbeat
    by_pattern = [ANY_TOPIC] if subscription.topic_pattern else []
    return [*joined, *topics(subscription.topics), *by_pattern]


def _fetched_resources(request: pb.FetchOffsetsRequest) -> list[Resource]:
    return [*one_group(request), *(_topics_of(request.partitions) or [ANY_TOPIC])]


def _transaction_resources(request: pb.CommitTransactionOffsetsRequest) -> list[Resource]:
    transactional_id = Resource(TRANSACTIONAL_ID, request.transactional_id, Operation.WRITE)
    return [transactional_id, *one_group(request), *_topics_of(request.offsets)]


def _reset_resources(request: pb.ResetOffsetsRequest) -> list[Resource]:
    named = [*topics(request.topics), *_topics_of(request.offsets)]
    return [*one_group(request), *(named or [ANY_TOPIC])]


def _partition_resources(
    request: pb.ResetPartitionRequest | pb.SkipRecordRequest,
) -> list[Resource]:
    operation = Operation.DESCRIBE if request.validate_only else None
    return [Resource(GROUP, request.group_id, operation), *topics([request.topic], operation)]


def _skip_resources(request: pb.SkipRecordRequest) -> list[Resource]:
    copies = request.dead_letter_topic and not request.validate_only
    written = topics([request.dead_letter_topic], Operation.WRITE) if copies else []
    return [*_partition_resources(request), *written]


def _lag_resources(request: pb.DescribeLagRequest) -> list[Resource]:
    named_topic = topics([request.topic]) if request.topic else [ANY_TOPIC]
    return [*(groups(request.group_ids) or [ANY_GROUP]), *named_topic]


def _reset_offsets(request: pb.ResetOffsetsRequest, names: Names) -> dict[str, Any]:
    def resets() -> Iterator[str]:
        if request.HasField("to"):
            for topic in request.topics or ("all committed offsets",):
                yield f"{topic} to {position_text(request.to)}"
        for offset in request.offsets:
            yield f"{offset.topic or names(offset.topic_id)}-{offset.partition} to {offset.offset}"

    return {"partitions": listed(resets())}


def _reset_partition(request: pb.ResetPartitionRequest, names: Names) -> dict[str, Any]:
    place = {"topic": clipped(request.topic), "partition": request.partition}
    return {**place, "to": clipped(position_text(request.to))}


def _skipped_record(request: pb.SkipRecordRequest, names: Names) -> dict[str, Any]:
    return {
        "topic": clipped(request.topic),
        "partition": request.partition,
        "offset": request.offset,
        "dead_letter_topic": clipped(request.dead_letter_topic),
    }


def _made_reset(response: pb.ResetPartitionResponse) -> dict[str, Any]:
    committed = response.committed
    return {
        "former_offset": committed.offset if committed.HasField("offset") else None,
        "new_offset": response.offset,
        "fenced_members": listed(member.member_id for member in response.fenced_members),
        "was_done_before": response.was_done_before,
    }


def _deleted_offsets(request: pb.DeleteOffsetsRequest, names: Names) -> dict[str, Any]:
    partitions = (
        f"{partition.topic or names(partition.topic_id)}-{number}"
        for partition in request.partitions
        for number in partition.partitions
    )
    return {"partitions": listed(partitions)}


GROUP_SERVICE = ServiceRows(
    pb.DESCRIPTOR.services_by_name["GroupCoordinatorService"],
    # A group evicts a member with late heartbeats, so neither quotas nor overload delay them.
    MethodRow(
        "Session", GroupFront.session, Operation.READ, _session_resources, quotas=None, urgent=True
    ),
    _unary("FetchOffsets", Operation.DESCRIBE, _fetched_resources),
    _unary(
        "CommitOffsets",
        Operation.READ,
        lambda request: one_group(request) + _topics_of(request.offsets),
    ),
    _unary("CommitTransactionOffsets", Operation.READ, _transaction_resources),
    _unary(
        "ResetOffsets",
        Operation.READ,
        _reset_resources,
        Audit(ResourceType.GROUP, _reset_offsets, logs_dry_runs=False),
    ),
    MethodRow(
        "ResetPartition",
        GroupFront.reset_partition,
        Operation.READ,
        _partition_resources,
        Audit(ResourceType.GROUP, _reset_partition, logs_dry_runs=False),
    ),
    MethodRow(
        "SkipRecord",
        GroupFront.skip_record,
        Operation.READ,
        _skip_resources,
        Audit(ResourceType.GROUP, _skipped_record, logs_dry_runs=False),
    ),
    _unary(
        "DeleteOffsets",
        Operation.DELETE,
        lambda request: one_group(request) + _topics_of(request.partitions, Operation.READ),
        Audit(ResourceType.GROUP, _deleted_offsets),
    ),
    _unary("ListGroups", Operation.DESCRIBE, always(ANY_GROUP)),
    _unary("DescribeGroup", Operation.DESCRIBE, one_group),
    MethodRow("DescribeLag", GroupFront.describe_lag, Operation.DESCRIBE, _lag_resources),
    _unary("DeleteGroup", Operation.DELETE, one_group, Audit(ResourceType.GROUP)),
)
