"""Serves `QueueService` on every broker and coordinator, for gRPC clients and for the Kafka port.

A queue belongs to the node that owns its shard. As with consumer groups, other nodes forward a call
at most once, and SDKs get NOT_COORDINATOR instead. The node that the client called creates missing
topics, writes the audit line and charges the quotas.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable
from copy import copy
from typing import TYPE_CHECKING, Any

from google.protobuf.message import Message

from millstream.v1 import queue_service_pb2 as pb
from millstream_metadata.image import NodeState
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.cluster.config import ClusterConfig
from millstream_server.cluster.fan_out import TIMEOUT_S, ask_each
from millstream_server.cluster.fresh_images import FreshImages
from millstream_server.cluster.groups.router import GROUP_MOVES, CoordinatorRouter
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.cluster.serving.watch_streams import out_of_touch
from millstream_server.queues.coordinator.dispatcher import bytes_max_of, wait_ms_of
from millstream_server.queues.coordinator.protected_topics import has_topics_to_adopt
from millstream_server.queues.coordinator.shards import ensure_queue_shards
from millstream_server.queues.serving import permissions
from millstream_server.queues.serving.default_dead_letters import DefaultDeadLetters
from millstream_server.queues.serving.forwarding import SERVICE, QueueForwarder, path_of
from millstream_server.queues.serving.topics import QueueTopics
from millstream_server.queues.state.group import changed_settings, check_id, check_receive
from millstream_server.queues.state.settings import QueueConfig, list_settings, settings_of
from millstream_server.runtime.network.channels import Dial, dial_plaintext
from millstream_server.runtime.rpc.access import ANY_GROUP, ANY_TOPIC, GROUP, Operation, always
from millstream_server.runtime.rpc.account import BYTES_OUT, REQUESTS
from millstream_server.runtime.rpc.audit import Audit
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows
from millstream_server.runtime.rpc.table import CallTable

if TYPE_CHECKING:
    from millstream_server.queues.coordinator.coordinator import QueueCoordinator


# A call that is safe to retry is also sent again if its outcome is unknown.
_ANY_FAILOVER = GROUP_MOVES | {Reason.UNAVAILABLE}
# A coordinator itself waits for the leaders of its queues before it lists them.
_LIST_TIMEOUT_S = 2 * TIMEOUT_S


class QueueFront:
    """Serves calls for the queues of this node, and forwards the others. Every method raises
    ServiceError, and expects that the resources of its row have been checked."""

    def __init__(
        self,
        plane: MetadataPlane,
        node_id: int,
        config: ClusterConfig,
        queue_config: QueueConfig,
        *,
        local: QueueCoordinator | None,
        dial: Dial = dial_plaintext,
    ) -> None:
        """``local`` is None on a broker that is not a coordinator."""
        self._plane = plane
        self._node_id = node_id
        self._config = config
        self._defaults = queue_config.defaults
        self._local = local
        self._images = FreshImages(plane)
        self._topics = QueueTopics(plane, self._images, config)
        self._dead_letters = DefaultDeadLetters(plane, self._topics)
        self._router = CoordinatorRouter(plane, node_id, config, dial, ensure_queue_shards)
        self._forwarder = QueueForwarder(plane, self._router)

    def register(self, table: CallTable) -> None:
        """Add the service to a table of calls."""
        table.add(QUEUE_SERVICE, self)

    async def stop(self) -> None:
        """End the forwarded calls, including those that wait for records."""
        self._forwarder.stop()
        await self._router.close()

    # Workers

    async def receive(self, request: pb.ReceiveRequest, caller: Caller) -> pb.ReceiveResponse:
        """Wait for records and lock them. This charges no quota."""
        _check_group_id(request)
        check_receive(request)
        if not caller.forwarded:
            await self._topics.ensure_sources(request.topics, caller)
        now_s = asyncio.get_running_loop().time
        start_s, wait_ms = now_s(), wait_ms_of(request)

        async def ask(owner: NodeState | None) -> pb.ReceiveResponse:
            spent_ms = int(1000 * (now_s() - start_s))
            rest = copy(request)
            rest.wait_ms = max(1, wait_ms - spent_ms)
            if owner is None:
                response = await self._receive_here(rest, caller)
            else:
                data = await self._forward(owner, "Receive", rest, caller, rest.wait_ms)
                response = pb.ReceiveResponse.FromString(data)
            response.waited_ms += spent_ms
            return response

        return await self._route(request.group_id, caller, ask, GROUP_MOVES, wait_ms)

    async def _receive_here(self, request: pb.ReceiveRequest, caller: Caller) -> pb.ReceiveResponse:
        calls = self._own_coordinator().calls
        await self._topics.catch_up((name, ()) for name in request.topics)
        await self._topics.catch_up((one.topic, (one.partition,)) for one in request.partitions)
        await self.ensure_dead_letter_topics(request.group_id, request.topics, caller)
        response = await calls.receive(request, caller.host)
        if caller.access.enforced and response.deliveries:
            # A permission may have been revoked while the call waited.
            for resource in permissions.received_resources(request):
                if (denial := caller.access.denial(*resource)) is not None:
                    await calls.acknowledge(_giving_back(request, response))
                    raise denial
        if caller.access.enforced and response.problems:
            routes = calls.runtime(request.group_id).core.group(request.group_id).dead_letter_topics
            response.problems[:] = [
                permissions.without_hidden(problem, routes, caller.access)
                for problem in response.problems
            ]
        return response

    async def ensure_dead_letter_topics(
        self, group_id: str, topics: Iterable[str], caller: Caller
    ) -> None:
        """Give a queue of this node the default dead-letter topics that a worker may write to."""
        await self._dead_letters.ensure(self._own_coordinator().calls, group_id, topics, caller)

    async def receive_within_quota(
        self, request: pb.ReceiveRequest, caller: Caller
    ) -> pb.ReceiveResponse:
        """Like ``receive``, and charge the records to the caller. Its debt delays its next call
        before anything is locked, and never a response with locked records."""
        account = caller.account
        if account.limited:
            request.max_bytes = min(bytes_max_of(request), account.response_bytes_max)
        response = await self.receive(request, caller)
        if account.limited and response.deliveries:
            account.charge(BYTES_OUT, response.ByteSize())
        return response

    async def acknowledge(
        self, request: pb.AcknowledgeRequest, caller: Caller
    ) -> pb.AcknowledgeResponse:
        """Apply the outcomes that a member reports."""
        await self._check_used(request)

        async def here(own: QueueCoordinator) -> pb.AcknowledgeResponse:
            self._topics.reject_delays_beyond_retention(request)
            return await own.calls.acknowledge(request)

        return await self._call(
            "Acknowledge", request, caller, pb.AcknowledgeResponse, here, _ANY_FAILOVER
        )

    # Administration

    async def configure(
        self, request: pb.ConfigureQueueRequest, caller: Caller
    ) -> pb.ConfigureQueueResponse:
        """Change the settings of a queue, and create its missing dead-letter topics."""
        _check_group_id(request)
        own = changed_settings({}, request.settings, request.unset)
        settings = settings_of(own, self._defaults)
        if caller.forwarded:
            return await self._configure(request, caller)
        lacks_topics = await self._topics.check_dead_letters(request, caller)
        if request.validate_only and not await self._has_shards():
            return pb.ConfigureQueueResponse(
                settings=list_settings(own, settings, was_joined=False)
            )
        if lacks_topics and not request.validate_only:
            trial = copy(request)  # A request that the coordinator rejects must create no topic.
            trial.validate_only = True
            await self._configure(trial, caller)
            await self._topics.create_dead_letters(request, caller)
        return await self._configure(request, caller)

    async def _configure(
        self, request: pb.ConfigureQueueRequest, caller: Caller
    ) -> pb.ConfigureQueueResponse:
        async def here(own: QueueCoordinator) -> pb.ConfigureQueueResponse:
            # The queue would mistake a topic that this node does not know yet for a deleted one.
            routes = request.dead_letter_topics
            await self._topics.catch_up((source, ()) for source in routes if routes[source])
            return await own.calls.configure(request)

        return await self._call(
            "ConfigureQueue", request, caller, pb.ConfigureQueueResponse, here, _ANY_FAILOVER
        )

    async def describe(
        self, request: pb.DescribeQueueRequest, caller: Caller
    ) -> pb.DescribeQueueResponse:
        """Describe a queue, without the topics that the caller may not describe."""
        await self._check_used(request)

        async def here(own: QueueCoordinator) -> pb.DescribeQueueResponse:
            described = await own.descriptions.describe(request)
            own.calls.add_dead_letter_sources(described.queue)
            return described

        response = await self._call(
            "DescribeQueue", request, caller, pb.DescribeQueueResponse, here, _ANY_FAILOVER
        )
        permissions.hide_topics(response.queue, caller.access)
        return response

    async def reset(self, request: pb.ResetQueueRequest, caller: Caller) -> pb.ResetQueueResponse:
        """Move a queue to other offsets."""
        _check_group_id(request)
        self._check_in_touch()

        async def here(own: QueueCoordinator) -> pb.ResetQueueResponse:
            await self._topics.catch_up((one.topic, (one.partition,)) for one in request.positions)
            return await own.calls.reset(request)

        return await self._call("ResetQueue", request, caller, pb.ResetQueueResponse, here)

    async def delete(
        self, request: pb.DeleteQueueRequest, caller: Caller
    ) -> pb.DeleteQueueResponse:
        """Delete a queue, or its state in some topics."""
        await self._check_used(request)
        self._check_in_touch()

        async def here(own: QueueCoordinator) -> pb.DeleteQueueResponse:
            await self._topics.catch_up((name, ()) for name in request.topics)
            return await own.calls.delete(request)

        return await self._call("DeleteQueue", request, caller, pb.DeleteQueueResponse, here)

    async def list_queues(
        self, request: pb.ListQueuesRequest, caller: Caller
    ) -> pb.ListQueuesResponse:
        """Describe the queues of all coordinators that the caller may describe, or only this node's
        queues for another node that collects them."""
        if not await self._has_shards():
            return pb.ListQueuesResponse()
        if caller.forwarded:
            found = await self._own_coordinator().descriptions.list_own()
        else:
            found = await self._collect_queues(request, caller)
        response = pb.ListQueuesResponse(problems=found.problems)
        for queue in found.queues:
            if caller.access.permits(GROUP, queue.group_id, Operation.DESCRIBE):
                permissions.hide_topics(queue, caller.access)
                response.queues.append(queue)
        return response

    async def _collect_queues(
        self, request: pb.ListQueuesRequest, caller: Caller
    ) -> pb.ListQueuesResponse:
        async def ask(node: NodeState) -> pb.ListQueuesResponse:
            if node.node_id == self._node_id:
                return await self._own_coordinator().descriptions.list_own()
            path = path_of("ListQueues")
            data = await self._router.forward(node, path, request, caller, _LIST_TIMEOUT_S)
            return pb.ListQueuesResponse.FromString(data)

        image = self._plane.image
        owner_ids = {lease.owner_id for lease in image.queue_shards}
        owners = [node for node in image.nodes.values() if node.node_id in owner_ids]
        responses, failures = await ask_each(owners, ask)
        problems = [f"coordinator {node_id} {failures[node_id]}" for node_id in sorted(failures)]
        for node_id in sorted(responses):
            problems += responses[node_id].problems
        if len(owners) < len(owner_ids):
            problems.append("some queues currently have no coordinator")
        # A shard that moves meanwhile may be listed by two coordinators.
        queues = {one.group_id: one for response in responses.values() for one in response.queues}
        return pb.ListQueuesResponse(
            queues=[queues[group_id] for group_id in sorted(queues)], problems=problems
        )

    # Routing

    async def _call[Response: Message](
        self,
        method: str,
        request: Any,
        caller: Caller,
        response_type: type[Response],
        here: Callable[[QueueCoordinator], Awaitable[Response]],
        retried: Collection[Reason] = GROUP_MOVES,
    ) -> Response:
        """Serve a call with ``here`` if this node is the queue's coordinator, or forward it."""

        async def ask(owner: NodeState | None) -> Response:
            if owner is None:
                return await here(self._own_coordinator())
            return response_type.FromString(await self._forward(owner, method, request, caller))

        return await self._route(request.group_id, caller, ask, retried)

    async def _route[Response: Message](
        self,
        group_id: str,
        caller: Caller,
        ask: Callable[[NodeState | None], Awaitable[Response]],
        retried: Collection[Reason],
        poll_ms: int = 0,
    ) -> Response:
        if caller.direct:
            await ensure_queue_shards(self._plane, self._config.coordinator_wait_ms)
            return await ask(None)
        return await self._router.ask(group_id, ask, retried=retried, poll_ms=poll_ms)

    async def _forward(
        self, owner: NodeState, method: str, request: Any, caller: Caller, poll_ms: int = 0
    ) -> bytes:
        timeout_s = (self._config.request_timeout_ms + poll_ms) / 1000
        group_id = request.group_id
        return await self._forwarder.forward(owner, method, group_id, request, caller, timeout_s)

    def _own_coordinator(self) -> QueueCoordinator:
        if self._local is None:
            raise ServiceError(Reason.NOT_COORDINATOR, "this node is not a coordinator")
        return self._local

    async def _has_shards(self) -> bool:
        """Return False if the cluster has never had a queue. This creates the shards only if a
        topic names a queue."""
        if not self._plane.image.queue_shards:  # Another node may have just created them.
            await self._images.confirm()
            if has_topics_to_adopt(self._plane.image):
                await ensure_queue_shards(self._plane, self._config.coordinator_wait_ms)
        return bool(self._plane.image.queue_shards)

    async def _check_used(self, request: Any) -> None:
        """Reject a request for an existing queue if the cluster has never had one."""
        _check_group_id(request)
        if not await self._has_shards():
            raise ServiceError(Reason.UNKNOWN_GROUP, f"there is no queue {request.group_id!r}")

    def _check_in_touch(self) -> None:
        """A node without a session may have been frozen while the client retried on another node.
        Its late request would discard the progress that the queue has made since."""
        if not self._plane.in_touch():
            raise out_of_touch()


def _check_group_id(request: Any) -> None:
    check_id("group_id", request.group_id, Reason.INVALID_GROUP_ID)


def _giving_back(request: pb.ReceiveRequest, response: pb.ReceiveResponse) -> pb.AcknowledgeRequest:
    """Return the request that undoes the deliveries of a response."""
    undoing = pb.AcknowledgeRequest(group_id=request.group_id, member_id=request.member_id)
    for delivery in response.deliveries:
        undoing.acknowledgements.add(
            topic=delivery.topic,
            partition=delivery.partition,
            type=pb.ACKNOWLEDGE_TYPE_GIVE_BACK,
            offsets=[record.offset for record in delivery.records],
            lock_id=request.lock_id,
        )
    return undoing


QUEUE_SERVICE = ServiceRows(
    SERVICE,
    MethodRow(
        "ConfigureQueue",
        QueueFront.configure,
        Operation.READ,
        permissions.configured_resources,
        Audit(GROUP, permissions.configured_details, logs_dry_runs=False),
    ),
    MethodRow(
        "Receive",
        QueueFront.receive_within_quota,
        Operation.READ,
        permissions.received_resources,
        quotas=(REQUESTS, BYTES_OUT),
        long_poll=True,
    ),
    # A late renewal loses its locks, so neither quotas nor overload delay this call.
    MethodRow(
        "Acknowledge",
        QueueFront.acknowledge,
        Operation.READ,
        permissions.acknowledged_resources,
        quotas=None,
        urgent=True,
    ),
    MethodRow(
        "ListQueues", QueueFront.list_queues, Operation.DESCRIBE, always(ANY_GROUP, ANY_TOPIC)
    ),
    MethodRow(
        "DescribeQueue", QueueFront.describe, Operation.DESCRIBE, permissions.described_resources
    ),
    MethodRow(
        "ResetQueue",
        QueueFront.reset,
        Operation.READ,
        permissions.reset_resources,
        Audit(GROUP, permissions.reset_details, logs_dry_runs=False),
    ),
    MethodRow(
        "DeleteQueue",
        QueueFront.delete,
        Operation.DELETE,
        permissions.deleted_resources,
        Audit(GROUP, permissions.deleted_details),
    ),
)
