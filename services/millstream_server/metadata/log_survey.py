"""Asks brokers how complete their logs are, before the controller decides an unclean election."""

import structlog

from millstream.v1 import broker_service_pb2 as broker_pb
from millstream.v1 import broker_service_pb2_grpc as broker_pb_grpc
from millstream.v1 import metadata_service_pb2 as public
from millstream_metadata.decisions.elections import logs_to_compare
from millstream_metadata.decisions.replica_logs import BrokerLogs, LogExtent, ReplicaLogs
from millstream_metadata.image import Image, NodeState
from millstream_server.cluster.fan_out import ask_each
from millstream_server.runtime.network.channels import OPTIONS, Dial
from millstream_server.runtime.rpc.forwarding import forward

_log = structlog.get_logger()
# The node that has forwarded the election retries it after two seconds.
_TIMEOUT_S = 1.5


async def survey_logs(dial: Dial, image: Image, request: public.ElectLeadersRequest) -> ReplicaLogs:
    """Return the logs that an election must compare, without those of unresponsive brokers."""
    topics = logs_to_compare(image, request)

    async def ask(node: NodeState) -> BrokerLogs:
        channel = dial(node.node_id, node.address, OPTIONS)
        try:
            method = broker_pb_grpc.BrokerServiceStub(channel).DescribeLogDirs
            wanted = broker_pb.DescribeLogDirsRequest(topics=sorted(topics[node.node_id]))
            return _logs_of(await forward(method, wanted, None, _TIMEOUT_S))
        finally:
            await channel.close()

    logs, failures = await ask_each([image.nodes[node_id] for node_id in topics], ask)
    for node_id, failure in failures.items():
        _log.warning(
            "cannot compare logs for an unclean election", reason=f"broker {node_id} {failure}"
        )
    return ReplicaLogs(image, logs)


def _logs_of(response: broker_pb.DescribeLogDirsResponse) -> BrokerLogs:
    logs: dict[tuple[bytes, int], LogExtent | None] = {}
    for log_dir in response.log_dirs:
        for log in log_dir.partitions:
            is_offline = log_dir.offline_reason or log.offline_reason
            extent = None if is_offline else LogExtent(log.last_epoch, log.log_end_offset)
            logs[log.topic_id, log.partition] = extent
    return logs
