"""The handler and the row of `ReplicationService`. Its responses are encoded in ``leader_wire``."""

from millstream_protocol.v1 import replication_service_pb2 as pb
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replication.leader import Leader
from millstream_server.broker.replication.replicate_stream import serve_lane
from millstream_server.runtime.rpc.access import CLUSTER, Operation, always
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import MethodRow, RequestStream, ServiceRows
from millstream_server.runtime.rpc.table import CallTable


class ReplicationServicer:
    """Connects the streams of followers to the leader."""

    def __init__(self, leader: Leader, context: BrokerContext) -> None:
        self._leader = leader
        self._counters = context.counters
        self._soon = context.soon

    def register(self, table: CallTable) -> None:
        """Add the service to a table of calls."""
        table.add(REPLICATION_SERVICE, self, self._counters)

    async def replicate(self, stream: RequestStream, caller: Caller) -> None:
        """Push batches to a follower."""
        self._counters.stream_opened("replicate")
        try:
            await serve_lane(self._leader, stream, caller, self._soon)
        finally:
            self._counters.stream_closed("replicate")


REPLICATION_SERVICE = ServiceRows(
    pb.DESCRIPTOR.services_by_name["ReplicationService"],
    MethodRow(
        "Replicate",
        ReplicationServicer.replicate,
        Operation.CLUSTER_ACTION,
        always(CLUSTER),
        api="replicate",
    ),
)
