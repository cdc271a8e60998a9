"""All replicas on this broker."""

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.reader import Reader
from millstream_server.broker.replicas.replica import Replica, service_error
from millstream_server.broker.replicas.transaction_waits import TransactionWaits
from millstream_server.storage.model.errors import StorageError

# The approximate time to open one waiting partition, and the longest retry delay that clients are
# given. Thousands of clients that retry every 250 ms would keep the broker from opening partitions.
_OPENING_MS = 2
_OPENING_MS_MAX = 2_000


class Replicas:
    """Finds a replica, or raises an error that explains why this broker cannot serve it. All
    methods run on the event loop."""

    def __init__(self, context: BrokerContext) -> None:
        self.context = context
        self.reader = Reader(context)
        self.transaction_waits = TransactionWaits(context)
        # By (topic id, partition).
        self.by_key: dict[tuple[bytes, int], Replica] = {}
        # The number of partitions that wait to be opened or to change their leader.
        self.opening = 0
        context.disk.on_offline = self._disk_failed

    def find(self, topic_id: bytes, partition: int) -> Replica:
        """Return the replica if it can serve as the leader. Otherwise raise ServiceError."""
        replica = self.find_any(topic_id, partition)
        replica.check_readable()
        return replica

    def find_any(self, topic_id: bytes, partition: int) -> Replica:
        """Return the replica, whatever its role. Raises ServiceError if it is not on this
        broker."""
        replica = self.by_key.get((topic_id, partition))
        if replica is not None:
            return replica
        image = self.context.cluster.image
        topic = image.topics.get(topic_id)
        if topic is None:
            raise ServiceError(Reason.UNKNOWN_TOPIC, f"there is no topic with id {topic_id.hex()}")
        state = image.partition(topic_id, partition)
        if state is None:
            raise ServiceError(
                Reason.UNKNOWN_PARTITION,
                f"topic {topic.name!r} has no partition {partition}, only {len(topic.partitions)}",
            )
        if state.leader_id is None:
            raise ServiceError(
                Reason.LEADER_NOT_AVAILABLE, "the partition has no leader at the moment"
            )
        if state.leader_id == self.context.node_id:
            raise ServiceError(
                Reason.LEADER_NOT_AVAILABLE,
                "the leader is opening the partition",
                retry_after_ms=min(_OPENING_MS_MAX, self.opening * _OPENING_MS),
            )
        raise ServiceError(Reason.NOT_LEADER, f"node {state.leader_id} leads the partition")

    def newest_epoch(self, topic_id: bytes, partition: int) -> int:
        """Return the newest leader epoch that this broker knows, or 0 for an unknown partition."""
        replica = self.by_key.get((topic_id, partition))
        state = self.context.cluster.image.partition(topic_id, partition)
        return max(
            replica.state.leader_epoch if replica is not None else 0,
            state.leader_epoch if state is not None else 0,
        )

    def _disk_failed(self, error: StorageError) -> None:
        """Stop leading and acknowledging, because the log directory failed (invariant 32,
        syncs)."""
        self.context.cluster.report_log_dir_offline()
        for replica in self.by_key.values():
            replica.deliver(replica.state.fail_waiting(service_error(error)))
            replica.lose_readers(service_error(error))
