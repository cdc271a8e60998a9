"""The public ``MetadataService``. Every node answers reads from its own image and forwards
writes."""

from collections.abc import AsyncIterator, Iterable
from typing import Any

import grpc

from millstream.v1 import metadata_service_pb2 as public
from millstream.v1 import metadata_service_pb2_grpc as public_grpc
from millstream_metadata import topic_config
from millstream_metadata.image import Image
from millstream_metadata.stored_configs import as_set
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_server.cluster import replica_listing
from millstream_server.cluster.config import ClusterConfig
from millstream_server.cluster.coordinators import check_group_id, coordinator_of, ensure_shards
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.cluster.public_messages import (
    node_message,
    node_messages,
    topic_message,
    topic_page,
)
from millstream_server.cluster.topic_lookup import auto_create, topic_by_id, topic_by_name
from millstream_server.cluster.watch_streams import WatchStreams, out_of_touch
from millstream_server.runtime.rpc.errors import abort, add_advice

SERVICE_NAME = public.DESCRIPTOR.services_by_name["MetadataService"].full_name
Context = grpc.aio.ServicerContext[Any, Any]
_DESCRIBED_TOPICS_MAX = 10_000
# Calls end this long before the caller's deadline, so that the caller gets the reason.
_DEADLINE_MARGIN_MS = 50


class MetadataServicer(public_grpc.MetadataServiceServicer):
    """The gRPC service. ``voters`` names the metadata nodes, which do not register."""

    def __init__(
        self, plane: MetadataPlane, config: ClusterConfig, voters: tuple[tuple[int, str], ...]
    ) -> None:
        self._plane = plane
        self._config = config
        self._voters = voters
        self._watches = WatchStreams(plane, config, voters)

    def register(self, server: grpc.aio.Server) -> list[str]:
        """Add the service to a server; returns its full name."""
        public_grpc.add_MetadataServiceServicer_to_server(self, server)
        return [str(SERVICE_NAME)]

    def stop(self) -> None:
        """End all watches with NODE_SHUTTING_DOWN, so that clients switch to another node
        immediately."""
        self._watches.end_all(ServiceError(Reason.NODE_SHUTTING_DOWN, "the node stops"))

    async def WatchCluster(
        self, request: public.WatchClusterRequest, context: Context
    ) -> AsyncIterator[public.WatchClusterResponse]:
        """See the proto."""
        try:
            async for response in self._watches.watch(request):
                yield response
        except ServiceError as error:
            await abort(context, error)

    async def DescribeCluster(
        self, request: public.DescribeClusterRequest, context: Context
    ) -> public.DescribeClusterResponse:
        """See the proto."""
        image = await self._read(request.consistency, context)
        return public.DescribeClusterResponse(
            cluster_id=image.cluster_id,
            version=image.version,
            controller_id=image.controller_id or None,
            controller_epoch=image.controller_epoch,
            nodes=node_messages(image, self._voters),
            loads=replica_listing.broker_loads(image) if request.include_loads else (),
        )

    async def ListTopics(
        self, request: public.ListTopicsRequest, context: Context
    ) -> public.ListTopicsResponse:
        """See the proto."""
        image = await self._read(request.consistency, context)
        return topic_page(image, request)

    async def DescribeTopics(
        self, request: public.DescribeTopicsRequest, context: Context
    ) -> public.DescribeTopicsResponse:
        """See the proto."""
        try:
            if len(request.names) + len(request.topic_ids) > _DESCRIBED_TOPICS_MAX:
                raise ServiceError(
                    Reason.INVALID_REQUEST, f"more than {_DESCRIBED_TOPICS_MAX} topics"
                )
            image = await self._read(request.consistency, context)
            if request.create_missing:
                image = await self._create_missing(image, request.names)
            topics = [topic_by_name(image, name) for name in request.names]
            topics += [topic_by_id(image, topic_id) for topic_id in request.topic_ids]
        except ServiceError as error:
            await abort(context, error)
        return public.DescribeTopicsResponse(
            topics=[topic_message(topic) for topic in topics], version=image.version
        )

    async def _create_missing(self, image: Image, names: Iterable[str]) -> Image:
        """Create the topics that are missing, if the cluster allows that. Returns the image with
        them."""
        for name in names:
            if image.topic(name) is None:
                image = await auto_create(self._plane, name)
        return image

    async def OpenRequestSession(
        self, request: public.OpenRequestSessionRequest, context: Context
    ) -> public.OpenRequestSessionResponse:
        """See the proto."""
        write = pb.ExecuteRequest(open_request_session=request)
        return (await self._write(write, context)).open_request_session

    async def CreateTopic(
        self, request: public.CreateTopicRequest, context: Context
    ) -> public.CreateTopicResponse:
        """See the proto."""
        write = pb.ExecuteRequest(create_topic=request)
        return (await self._write(write, context)).create_topic

    async def DeleteTopic(
        self, request: public.DeleteTopicRequest, context: Context
    ) -> public.DeleteTopicResponse:
        """See the proto."""
        write = pb.ExecuteRequest(delete_topic=request)
        return (await self._write(write, context)).delete_topic

    async def CreatePartitions(
        self, request: public.CreatePartitionsRequest, context: Context
    ) -> public.CreatePartitionsResponse:
        """See the proto."""
        write = pb.ExecuteRequest(create_partitions=request)
        return (await self._write(write, context)).create_partitions

    async def DescribeConfigs(
        self, request: public.DescribeConfigsRequest, context: Context
    ) -> public.DescribeConfigsResponse:
        """See the proto."""
        image = await self._read(request.consistency, context)
        try:
            topic = topic_by_name(image, request.topic)
        except ServiceError as error:
            await abort(context, error)
        response = public.DescribeConfigsResponse(version=image.version)
        defaults = self._config.topic_configs
        factor = len(topic.partitions[0].counted)
        values = topic_config.effective(topic.configs, defaults, replication_factor=factor)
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

    async def AlterConfigs(
        self, request: public.AlterConfigsRequest, context: Context
    ) -> public.AlterConfigsResponse:
        """See the proto."""
        write = pb.ExecuteRequest(alter_configs=request)
        return (await self._write(write, context)).alter_configs

    async def AllocateProducerId(
        self, request: public.AllocateProducerIdRequest, context: Context
    ) -> public.AllocateProducerIdResponse:
        """See the proto."""
        write = pb.ExecuteRequest(allocate_producer_id=request)
        return (await self._write(write, context)).allocate_producer_id

    async def FindCoordinator(
        self, request: public.FindCoordinatorRequest, context: Context
    ) -> public.FindCoordinatorResponse:
        """See the proto."""
        try:
            check_group_id(request.group_id)
            image = await ensure_shards(self._plane, self._left_ms(context))
            lease, owner = coordinator_of(image, request.group_id)
        except ServiceError as error:
            await abort(context, error)
        return public.FindCoordinatorResponse(
            node=node_message(owner), shard=lease.shard, shard_epoch=lease.shard_epoch
        )

    async def ElectLeaders(
        self, request: public.ElectLeadersRequest, context: Context
    ) -> public.ElectLeadersResponse:
        """See the proto."""
        write = pb.ExecuteRequest(elect_leaders=request)
        answer = (await self._write(write, context)).elect_leaders
        add_advice(answer.results)
        return answer

    async def AlterPartitionReassignments(
        self, request: public.AlterPartitionReassignmentsRequest, context: Context
    ) -> public.AlterPartitionReassignmentsResponse:
        """See the proto."""
        write = pb.ExecuteRequest(alter_partition_reassignments=request)
        answer = (await self._write(write, context)).alter_partition_reassignments
        add_advice(answer.results)
        return answer

    async def ListPartitionReassignments(
        self, request: public.ListPartitionReassignmentsRequest, context: Context
    ) -> public.ListPartitionReassignmentsResponse:
        """See the proto."""
        image = await self._read(request.consistency, context)
        return replica_listing.reassignments(image, request)

    async def DecommissionBroker(
        self, request: public.DecommissionBrokerRequest, context: Context
    ) -> public.DecommissionBrokerResponse:
        """See the proto."""
        write = pb.ExecuteRequest(decommission_broker=request)
        return (await self._write(write, context)).decommission_broker

    async def DrainBroker(
        self, request: public.DrainBrokerRequest, context: Context
    ) -> public.DrainBrokerResponse:
        """See the proto."""
        write = pb.ExecuteRequest(drain_broker=request)
        return (await self._write(write, context)).drain_broker

    async def DescribeQuorum(
        self, request: public.DescribeQuorumRequest, context: Context
    ) -> public.DescribeQuorumResponse:
        """See the proto."""
        try:
            return (await self._plane.describe_quorum()).quorum
        except ServiceError as error:
            await abort(context, error)

    async def UnregisterNode(
        self, request: public.UnregisterNodeRequest, context: Context
    ) -> public.UnregisterNodeResponse:
        """See the proto."""
        write = pb.ExecuteRequest(unregister_node=request)
        return (await self._write(write, context)).unregister_node

    async def _write(self, request: pb.ExecuteRequest, context: Context) -> pb.ExecuteResponse:
        try:
            self._check_in_touch()
            return await self._plane.execute(request, timeout_ms=self._left_ms(context))
        except ServiceError as error:
            await abort(context, error)

    def _check_in_touch(self) -> None:
        """Fail immediately instead of after a timeout: another node may have contact with the
        quorum."""
        if not self._plane.in_touch():
            raise out_of_touch()

    async def _read(self, consistency: public.ReadConsistency, context: Context) -> Image:
        demand = consistency.WhichOneof("demand")
        left_ms = self._left_ms(context)
        try:
            if demand == "linearizable" and consistency.linearizable:
                self._check_in_touch()
                return await self._plane.read_barrier(timeout_ms=left_ms)
            version = consistency.min_version if demand == "min_version" else 1
            return await self._plane.wait_for_version(version, timeout_ms=left_ms)
        except ServiceError as error:
            await abort(context, error)

    def _left_ms(self, context: Context) -> int:
        remaining_s = context.time_remaining()
        most_ms = self._config.request_timeout_ms
        if remaining_s is None:
            return most_ms
        return max(1, min(most_ms, int(remaining_s * 1000) - _DEADLINE_MARGIN_MS))
