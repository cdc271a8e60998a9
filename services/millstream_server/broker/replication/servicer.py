"""The handler and the row of `ReplicationService`. Its responses are encoded in ``leader_wire``."""

from millstream_protocol.v1 import replication_service_pb2 as pb
from millstream_server.broker.replicas.counters import BrokerCounters
from millstream_server.broker.replication.leader import Leader
from millstream_server.broker.replication.replicate_stream import ReplicateStream
from millstream_server.runtime.rpc.access import CLUSTER, Operation, always
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import Row, Service, Stream
from millstream_server.runtime.rpc.table import CallTable


class ReplicationServicer:
    """Connects the streams of followers to the leader."""

    def __init__(self, leader: Leader, counters: BrokerCounters) -> None:
        self._leader = leader
        self._counters = counters

    def register(self, table: CallTable) -> None:
        """Add the service to a table of calls."""
        table.add(REPLICATION_SERVICE, self, self._counters)

    async def replicate(self, stream: Stream, caller: Caller) -> None:
        """Push batches to a follower."""
        self._counters.stream_opened("replicate")
        try:
            await ReplicateStream(self._leader, caller).run(stream)
        finally:
            self._counters.stream_closed("replicate")


REPLICATION_SERVICE = Service(
    pb.DESCRIPTOR.services_by_name["ReplicationService"],
    Row(
        "Replicate",
        ReplicationServicer.replicate,
        Operation.CLUSTER_ACTION,
        always(CLUSTER),
        api="replicate",
    ),
)
