"""Admin operations on the cluster and its nodes."""

from millstream._admin.operation import Operation
from millstream._admin.topics import LINEARIZABLE
from millstream._admin.types import BrokerInfo, ClusterDescription
from millstream._client import methods
from millstream._client.cluster import node_from_proto
from millstream.v1 import metadata_service_pb2 as pb


async def describe_cluster(operation: Operation) -> ClusterDescription:
    """Return the cluster's nodes and its active controller."""
    response = await operation.call(methods.DESCRIBE_CLUSTER, pb.DescribeClusterRequest())
    return ClusterDescription(
        response.cluster_id,
        response.controller_id if response.HasField("controller_id") else None,
        response.controller_epoch,
        tuple(map(node_from_proto, response.nodes)),
        response.version,
    )


async def unregister_node(operation: Operation, node_id: int) -> None:
    """Remove the registration of a node."""
    await operation.write(
        methods.UNREGISTER_NODE,
        lambda request_id: pb.UnregisterNodeRequest(request_id=request_id, node_id=node_id),
    )


async def describe_brokers(operation: Operation) -> list[BrokerInfo]:
    """Return the brokers with their leader and replica counts, sorted by id."""
    response = await operation.call(
        methods.DESCRIBE_CLUSTER,
        pb.DescribeClusterRequest(consistency=LINEARIZABLE, include_loads=True),
    )
    loads = {load.node_id: load for load in response.loads}
    return [
        BrokerInfo(
            node,
            loads[node.node_id].leader_count,
            loads[node.node_id].replica_count,
            loads[node.node_id].out_of_sync_count,
        )
        for node in map(node_from_proto, response.nodes)
        if node.is_broker and node.node_id in loads
    ]


async def decommission_broker(operation: Operation, node_id: int, cancel: bool) -> int:
    """Start or cancel the decommissioning of a broker, and return its replica count."""
    response = await operation.write(
        methods.DECOMMISSION_BROKER,
        lambda request_id: pb.DecommissionBrokerRequest(
            request_id=request_id, node_id=node_id, cancel=cancel
        ),
    )
    return response.replica_count


async def drain_broker(operation: Operation, node_id: int) -> None:
    """Move partition leadership and coordinator shards off a node."""
    await operation.write(
        methods.DRAIN_BROKER,
        lambda request_id: pb.DrainBrokerRequest(request_id=request_id, node_id=node_id),
    )
