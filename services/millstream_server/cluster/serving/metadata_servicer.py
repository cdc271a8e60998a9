"""The public ``MetadataService``. Every node serves reads from its own image and forwards
writes."""

from collections.abc import AsyncIterator, Iterable, Iterator, Mapping
from typing import Any

from millstream.v1 import metadata_service_pb2 as public
from millstream_metadata.decisions.decide import request_id_of
from millstream_metadata.image import Image
from millstream_metadata.security.principals import principal_text
from millstream_metadata.topics import topic_config
from millstream_metadata.topics.queue_retention import QUEUES, group_ids
from millstream_metadata.topics.stored_configs import as_set
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_server.cluster.config import ClusterConfig
from millstream_server.cluster.coordinators import check_group_id, coordinator_of, ensure_shards
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.cluster.serving import replica_listing
from millstream_server.cluster.serving.listener_addresses import quorum_for
from millstream_server.cluster.serving.public_messages import (
    hide_settings,
    node_message,
    node_messages,
    topic_message,
    topic_page,
)
from millstream_server.cluster.serving.watch_streams import WatchStreams, out_of_touch
from millstream_server.cluster.topic_lookup import auto_create_all, topic_by_id, topic_by_name
from millstream_server.runtime.rpc.access import (
    ANY_TOPIC,
    CLUSTER,
    Operation,
    Resource,
    ResourceType,
    always,
    one_group,
    topics,
)
from millstream_server.runtime.rpc.audit import Audit, Names, clipped, listed
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.errors import add_advice
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows
from millstream_server.runtime.rpc.table import CallTable

_DESCRIBED_TOPICS_MAX = 10_000
# Calls end this long before the caller's deadline, so that the caller gets the reason.
_DEADLINE_MARGIN_MS = 50


class MetadataServicer:
    """The gRPC service."""

    def __init__(self, plane: MetadataPlane, config: ClusterConfig) -> None:
        self._plane = plane
        self._config = config
        self._watches = WatchStreams(plane, config)

    def register(self, table: CallTable) -> None:
        """Add the service to a table of calls."""
        table.add(METADATA_SERVICE, self)

    def stop(self) -> None:
        """End all watches with NODE_SHUTTING_DOWN, so that clients switch to another node
        immediately."""
        self._watches.end_all(ServiceError(Reason.NODE_SHUTTING_DOWN, "the node is shutting down"))

    async def watch_cluster(
        self, request: public.WatchClusterRequest, caller: Caller
    ) -> AsyncIterator[public.WatchClusterResponse]:
        """Yield the state of the cluster, and then each change of it."""
        async for response in self._watches.watch(request, caller.access, caller.listener.name):
            yield response

    async def describe_cluster(
        self, request: public.DescribeClusterRequest, caller: Caller
    ) -> public.DescribeClusterResponse:
        """Return the nodes and the controller."""
        image = await self._read(request.consistency, caller)
        return public.DescribeClusterResponse(
            cluster_id=image.cluster_id,
            version=image.version,
            controller_id=image.controller_id or None,
            controller_epoch=image.controller_epoch,
            nodes=node_messages(image, self._plane.voters.items(), caller.listener.name),
            loads=replica_listing.broker_loads(image) if request.include_loads else (),
        )

    async def list_topics(
        self, request: public.ListTopicsRequest, caller: Caller
    ) -> public.ListTopicsResponse:
        """Return one page of the topics."""
        image = await self._read(request.consistency, caller)
        return topic_page(image, request, caller.access)

    async def describe_topics(
        self, request: public.DescribeTopicsRequest, caller: Caller
    ) -> public.DescribeTopicsResponse:
        """Return the requested topics, after creating missing topics if requested."""
        if len(request.names) + len(request.topic_ids) > _DESCRIBED_TOPICS_MAX:
            raise ServiceError(Reason.INVALID_REQUEST, f"more than {_DESCRIBED_TOPICS_MAX} topics")
        image = await self._read(request.consistency, caller)
        if request.create_missing:
            image = await self._create_missing(image, request.names, caller)
        found = [topic_by_name(image, name) for name in request.names]
        found += [topic_by_id(image, topic_id) for topic_id in request.topic_ids]
        response = public.DescribeTopicsResponse(
            topics=[topic_message(topic, caller.access) for topic in found], version=image.version
        )
        defaults = self._topic_defaults()
        for topic in found:
            settings = topic_config.settings(topic.configs, defaults)
            age_ms, _ = settings.retention_limits
            keeps_jobs = settings.default_protecting_queues or group_ids(topic.configs, QUEUES)
            if age_ms is not None and not keeps_jobs:
                response.retention_ms[topic.name] = age_ms
        return response

    def _topic_defaults(self) -> Mapping[str, str]:
        return self._config.topic_configs | self._plane.retention.topic_configs

    async def _create_missing(self, image: Image, names: Iterable[str], caller: Caller) -> Image:
        """Create the topics that are missing, if the cluster allows that. Returns the image with
        them."""
        if missing := [name for name in dict.fromkeys(names) if image.topic(name) is None]:
            return await auto_create_all(self._plane, missing, caller, self._config.log_topics)
        return image

    async def open_request_session(
        self, request: public.OpenRequestSessionRequest, caller: Caller
    ) -> public.OpenRequestSessionResponse:
        """Open a session that makes retried writes idempotent."""
        write = pb.ExecuteRequest(open_request_session=request)
        if owner := self._session_owner(caller):
            write = pb.ExecuteRequest(open_owned_session=pb.OpenOwnedSession(owner=owner))
        return (await self._write(write, caller)).open_request_session

    async def create_topic(
        self, request: public.CreateTopicRequest, caller: Caller
    ) -> public.CreateTopicResponse:
        """Create a topic."""
        write = pb.ExecuteRequest(create_topic=request)
        response = (await self._write(write, caller)).create_topic
        hide_settings(response.topic, caller.access)
        return response

    async def delete_topic(
        self, request: public.DeleteTopicRequest, caller: Caller
    ) -> public.DeleteTopicResponse:
        """Delete a topic."""
        write = pb.ExecuteRequest(delete_topic=request)
        return (await self._write(write, caller)).delete_topic

    async def create_partitions(
        self, request: public.CreatePartitionsRequest, caller: Caller
    ) -> public.CreatePartitionsResponse:
        """Add partitions to a topic."""
        write = pb.ExecuteRequest(create_partitions=request)
        response = (await self._write(write, caller)).create_partitions
        hide_settings(response.topic, caller.access)
        return response

    async def describe_configs(
        self, request: public.DescribeConfigsRequest, caller: Caller
    ) -> public.DescribeConfigsResponse:
        """Return a topic's settings and the source of each value."""
        image = await self._read(request.consistency, caller)
        topic = topic_by_name(image, request.topic)
        response = public.DescribeConfigsResponse(version=image.version)
        defaults = self._topic_defaults()
        factor = len(topic.partitions[0].counted)
        values = topic_config.effective(
            topic.configs,
            defaults,
            replication_factor=factor,
            is_log_topic=self._config.log_topics.includes(topic.name),
        )
        chosen = as_set(topic.configs)
        for key, value in values.items():
            source = public.CONFIG_SOURCE_DEFAULT
            if key in chosen:
                source = public.CONFIG_SOURCE_TOPIC
            elif key in defaults:
                source = public.CONFIG_SOURCE_CLUSTER
            response.entries.add(
                key=key,
                value=value,
                source=source,
                documentation=topic_config.TOPIC_CONFIG_KEYS[key].documentation,
            )
        return response

    async def alter_configs(
        self, request: public.AlterConfigsRequest, caller: Caller
    ) -> public.AlterConfigsResponse:
        """Change a topic's settings."""
        write = pb.ExecuteRequest(alter_configs=request)
        return (await self._write(write, caller)).alter_configs

    async def confirm_retention(
        self, request: public.ConfirmRetentionRequest, caller: Caller
    ) -> public.ConfirmRetentionResponse:
        """Apply the lower default retention of the nodes."""
        write = pb.ExecuteRequest(confirm_retention=request)
        return public.ConfirmRetentionResponse(version=(await self._write(write, caller)).version)

    async def accept_clock(
        self, request: public.AcceptClockRequest, caller: Caller
    ) -> public.AcceptClockResponse:
        """Accept the unexplained jumps of the cluster's clock."""
        return (await self._write(pb.ExecuteRequest(accept_clock=request), caller)).accept_clock

    async def allocate_producer_id(
        self, request: public.AllocateProducerIdRequest, caller: Caller
    ) -> public.AllocateProducerIdResponse:
        """Return a new producer id."""
        write = pb.ExecuteRequest(allocate_producer_id=request)
        return (await self._write(write, caller)).allocate_producer_id

    async def find_coordinator(
        self, request: public.FindCoordinatorRequest, caller: Caller
    ) -> public.FindCoordinatorResponse:
        """Return the coordinator of a group."""
        check_group_id(request.group_id)
        image = await ensure_shards(self._plane, self._left_ms(caller))
        lease, owner = coordinator_of(image, request.group_id)
        listener = caller.listener.name
        if listener and not owner.listener(listener).port:
            raise ServiceError(
                Reason.COORDINATOR_LOADING,
                f"the group's coordinator, node {owner.node_id}, has no listener {listener}: "
                "add it to listeners on every broker and coordinator",
            )
        return public.FindCoordinatorResponse(
            node=node_message(owner, listener), shard=lease.shard, shard_epoch=lease.shard_epoch
        )

    async def elect_leaders(
        self, request: public.ElectLeadersRequest, caller: Caller
    ) -> public.ElectLeadersResponse:
        """Elect partition leaders."""
        write = pb.ExecuteRequest(elect_leaders=request)
        response = (await self._write(write, caller)).elect_leaders
        add_advice(response.results)
        return response

    async def alter_partition_reassignments(
        self, request: public.AlterPartitionReassignmentsRequest, caller: Caller
    ) -> public.AlterPartitionReassignmentsResponse:
        """Start or cancel partition reassignments."""
        write = pb.ExecuteRequest(alter_partition_reassignments=request)
        response = (await self._write(write, caller)).alter_partition_reassignments
        add_advice(response.results)
        return response

    async def list_partition_reassignments(
        self, request: public.ListPartitionReassignmentsRequest, caller: Caller
    ) -> public.ListPartitionReassignmentsResponse:
        """Return the reassignments in progress."""
        image = await self._read(request.consistency, caller)
        return replica_listing.reassignments(image, request, caller.access)

    async def decommission_broker(
        self, request: public.DecommissionBrokerRequest, caller: Caller
    ) -> public.DecommissionBrokerResponse:
        """Start or cancel moving all replicas off a broker."""
        write = pb.ExecuteRequest(decommission_broker=request)
        return (await self._write(write, caller)).decommission_broker

    async def drain_broker(
        self, request: public.DrainBrokerRequest, caller: Caller
    ) -> public.DrainBrokerResponse:
        """Move leadership away from a broker."""
        write = pb.ExecuteRequest(drain_broker=request)
        return (await self._write(write, caller)).drain_broker

    async def describe_quorum(
        self, request: public.DescribeQuorumRequest, caller: Caller
    ) -> public.DescribeQuorumResponse:
        """Return the state of the metadata quorum."""
        quorum = (await self._plane.describe_quorum()).quorum
        return quorum_for(quorum, self._plane.image, caller.listener.name)

    async def alter_quorum(
        self, request: public.AlterQuorumRequest, caller: Caller
    ) -> public.AlterQuorumResponse:
        """Add, remove or move a member of the metadata quorum."""
        if caller.listener.name and request.address:
            raise ServiceError(
                Reason.PERMISSION_DENIED,
                "the controller connects to the address of a new or moved voter, so this request "
                "is accepted only on the listener that the nodes use",
            )
        self._check_in_touch()
        forwarded = pb.AlterQuorumRequest(change=request)
        return (await self._plane.alter_quorum(forwarded, self._left_ms(caller), caller)).result

    async def unregister_node(
        self, request: public.UnregisterNodeRequest, caller: Caller
    ) -> public.UnregisterNodeResponse:
        """Remove the registration of a node."""
        write = pb.ExecuteRequest(unregister_node=request)
        return (await self._write(write, caller)).unregister_node

    async def _write(self, request: pb.ExecuteRequest, caller: Caller) -> pb.ExecuteResponse:
        self._check_in_touch()
        await self._check_session(request, caller)
        return await self._plane.execute(request, timeout_ms=self._left_ms(caller), caller=caller)

    def _session_owner(self, caller: Caller) -> str:
        """Return the principal that must own the caller's request sessions, if ACLs apply to it."""
        return principal_text(caller.principal) if caller.access.restricted else ""

    async def _check_session(self, request: pb.ExecuteRequest, caller: Caller) -> None:
        """Session ids are easy to guess. With the session of another principal, a client could read
        that principal's responses, or make its next write a duplicate."""
        owner, request_id = self._session_owner(caller), request_id_of(request)
        if not (owner and caller.access.enforced) or request_id is None:
            return
        if request_id.session_id not in self._plane.image.sessions:
            await self._plane.read_barrier(timeout_ms=self._left_ms(caller))
        session = self._plane.image.sessions.get(request_id.session_id)
        if session is None or session.owner != owner:
            raise ServiceError(
                Reason.UNKNOWN_SESSION,
                f"request session {request_id.session_id} is unknown or expired",
            )

    def _check_in_touch(self) -> None:
        """Fail immediately instead of after a timeout: another node may have contact with the
        quorum."""
        if not self._plane.in_touch():
            raise out_of_touch()

    async def _read(self, consistency: public.ReadConsistency, caller: Caller) -> Image:
        demand = consistency.WhichOneof("demand")
        left_ms = self._left_ms(caller)
        if demand == "linearizable" and consistency.linearizable:
            self._check_in_touch()
            return await self._plane.read_barrier(timeout_ms=left_ms)
        version = consistency.min_version if demand == "min_version" else 1
        return await self._plane.wait_for_version(version, timeout_ms=left_ms)

    def _left_ms(self, caller: Caller) -> int:
        remaining_s = caller.remaining_s()
        most_ms = self._config.request_timeout_ms
        if remaining_s is None:
            return most_ms
        return max(1, min(most_ms, int(remaining_s * 1000) - _DEADLINE_MARGIN_MS))


def _watched_topics(request: public.WatchClusterRequest) -> list[Resource]:
    return [ANY_TOPIC] if request.all_topics else topics(request.topics)


def _described_cluster(request: public.DescribeClusterRequest) -> list[Resource]:
    """Every client needs the addresses of the nodes."""
    return [CLUSTER] if request.include_loads else []


def _topic_by_id(request: Any) -> list[Resource]:
    return topics([request.topic_id])


def _topic_by_name(request: Any) -> list[Resource]:
    return topics([request.topic])


def _created(request: public.CreateTopicRequest, names: Names) -> dict[str, Any]:
    return {
        "partition_count": request.partition_count,
        "replication_factor": request.replication_factor,
        "configs": listed(f"{key}={value}" for key, value in request.configs.items()),
    }


def _altered(request: public.AlterConfigsRequest, names: Names) -> dict[str, Any]:
    return {
        "configs": listed(f"{key}={value}" for key, value in request.set.items()),
        "configs_unset": listed(request.unset),
    }


def _accepted(request: public.AcceptClockRequest, names: Names) -> dict[str, Any]:
    return {"keep_ages": request.keep_ages}


def _confirmed(request: public.ConfirmRetentionRequest, names: Names) -> dict[str, Any]:
    return {"configs": listed(f"{name}={value}" for name, value in request.settings.items())}


def _elected(request: public.ElectLeadersRequest, names: Names) -> dict[str, Any]:
    kind = public.ElectionKind.Name(request.kind) if request.kind < 3 else "unknown"
    partitions = [
        f"{names(requested.topic_id)}-{requested.partition}"
        + (f" by replica {requested.replica_id}" if requested.HasField("replica_id") else "")
        for requested in request.partitions
    ]
    return {
        "kind": kind.removeprefix("ELECTION_KIND_").lower(),
        "partitions": listed(partitions or ["all"]),
    }


def _reassigned(request: public.AlterPartitionReassignmentsRequest, names: Names) -> dict[str, Any]:
    def changes() -> Iterator[str]:
        for requested in request.partitions:
            partition = f"{names(requested.topic_id)}-{requested.partition}"
            if requested.replica_ids:
                yield f"{partition} to {','.join(map(str, requested.replica_ids))}"
            elif requested.replication_factor:
                yield f"{partition} to {requested.replication_factor} replicas"
            else:
                yield f"{partition} cancelled"

    return {"partitions": listed(changes())}


def _target_node(request: Any, names: Names) -> dict[str, Any]:
    return {"target_node_id": request.node_id}


def _quorum_change(request: public.AlterQuorumRequest, names: Names) -> dict[str, Any]:
    change = public.QuorumChange.Name(request.change) if 0 <= request.change < 4 else "unknown"
    return {
        "change": change.removeprefix("QUORUM_CHANGE_").lower(),
        "target_node_id": request.node_id,
        "target_address": clipped(request.address),
    }


def _decommissioned(request: public.DecommissionBrokerRequest, names: Names) -> dict[str, Any]:
    return {"target_node_id": request.node_id, "cancel": request.cancel}


METADATA_SERVICE = ServiceRows(
    public.DESCRIPTOR.services_by_name["MetadataService"],
    MethodRow(
        "WatchCluster",
        MetadataServicer.watch_cluster,
        Operation.DESCRIBE,
        _watched_topics,
        denies_entries=True,
    ),
    MethodRow(
        "DescribeCluster", MetadataServicer.describe_cluster, Operation.DESCRIBE, _described_cluster
    ),
    MethodRow("ListTopics", MetadataServicer.list_topics, Operation.DESCRIBE, always(ANY_TOPIC)),
    MethodRow(
        "DescribeTopics",
        MetadataServicer.describe_topics,
        Operation.DESCRIBE,
        lambda request: topics([*request.names, *request.topic_ids]),
    ),
    MethodRow(
        "OpenRequestSession", MetadataServicer.open_request_session, Operation.NONE, always()
    ),
    MethodRow(
        "CreateTopic",
        MetadataServicer.create_topic,
        Operation.CREATE,
        lambda request: topics([request.name]),
        audit=Audit(ResourceType.TOPIC, _created),
    ),
    MethodRow(
        "DeleteTopic",
        MetadataServicer.delete_topic,
        Operation.DELETE,
        _topic_by_id,
        audit=Audit(ResourceType.TOPIC),
    ),
    MethodRow(
        "CreatePartitions",
        MetadataServicer.create_partitions,
        Operation.ALTER,
        _topic_by_id,
        audit=Audit(
            ResourceType.TOPIC, lambda request, _: {"partition_count": request.partition_count}
        ),
    ),
    MethodRow(
        "DescribeConfigs",
        MetadataServicer.describe_configs,
        Operation.DESCRIBE_CONFIGS,
        _topic_by_name,
    ),
    MethodRow(
        "AlterConfigs",
        MetadataServicer.alter_configs,
        Operation.ALTER_CONFIGS,
        _topic_by_name,
        audit=Audit(ResourceType.TOPIC, _altered),
    ),
    MethodRow(
        "ConfirmRetention",
        MetadataServicer.confirm_retention,
        Operation.ALTER_CONFIGS,
        always(CLUSTER),
        audit=Audit(details=_confirmed),
    ),
    MethodRow(
        "AcceptClock",
        MetadataServicer.accept_clock,
        Operation.ALTER_CONFIGS,
        always(CLUSTER),
        audit=Audit(details=_accepted),
    ),
    MethodRow(
        "AllocateProducerId",
        MetadataServicer.allocate_producer_id,
        Operation.IDEMPOTENT_WRITE,
        always(CLUSTER),
    ),
    MethodRow("FindCoordinator", MetadataServicer.find_coordinator, Operation.DESCRIBE, one_group),
    MethodRow(
        "DescribeQuorum", MetadataServicer.describe_quorum, Operation.DESCRIBE, always(CLUSTER)
    ),
    MethodRow(
        "AlterQuorum",
        MetadataServicer.alter_quorum,
        Operation.ALTER,
        always(CLUSTER),
        audit=Audit(details=_quorum_change),
    ),
    MethodRow(
        "UnregisterNode",
        MetadataServicer.unregister_node,
        Operation.ALTER,
        always(CLUSTER),
        audit=Audit(details=_target_node),
    ),
    MethodRow(
        "ElectLeaders",
        MetadataServicer.elect_leaders,
        Operation.ALTER,
        always(CLUSTER),
        audit=Audit(details=_elected),
    ),
    MethodRow(
        "AlterPartitionReassignments",
        MetadataServicer.alter_partition_reassignments,
        Operation.ALTER,
        always(CLUSTER),
        audit=Audit(details=_reassigned),
    ),
    MethodRow(
        "ListPartitionReassignments",
        MetadataServicer.list_partition_reassignments,
        Operation.DESCRIBE,
        always(CLUSTER),
    ),
    MethodRow(
        "DecommissionBroker",
        MetadataServicer.decommission_broker,
        Operation.ALTER,
        always(CLUSTER),
        audit=Audit(details=_decommissioned),
    ),
    MethodRow(
        "DrainBroker",
        MetadataServicer.drain_broker,
        Operation.ALTER,
        always(CLUSTER),
        audit=Audit(details=_target_node),
    ),
)
