"""All replicas on this broker."""

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.reader import Reader
from millstream_server.broker.replicas.replica import Replica, service_error
from millstream_server.storage.model.errors import StorageError

# About how long it takes to open one of the waiting partitions, and the longest time after which
# clients are asked to try again. Thousands of them that ask every quarter of a second would keep
# the broker from opening partitions.
_OPENING_MS = 2
_OPENING_MS_MAX = 2_000


class Replicas:
    """Finds a replica, or refuses with the reason why it is not here. On the event loop."""

    def __init__(self, context: BrokerContext) -> None:
        self.context = context
        self.reader = Reader(context)
        # By (topic id, partition).
        self.by_key: dict[tuple[bytes, int], Replica] = {}
        # Partitions that wait to be opened or taken over.
        self.opening = 0
        context.disk.on_offline = self._disk_failed

    def find(self, topic_id: bytes, partition: int) -> Replica:
        """The replica if it may serve as leader. Raises ServiceError with the reason if not."""
        replica = self.find_any(topic_id, partition)
        replica.check_readable()
        return replica

    def find_any(self, topic_id: bytes, partition: int) -> Replica:
        """The replica, whatever its role. Raises ServiceError if it is not here."""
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
        """Newest leader epoch known here; 0 for a partition that is not known."""
        replica = self.by_key.get((topic_id, partition))
        state = self.context.cluster.image.partition(topic_id, partition)
        return max(
            replica.state.leader_epoch if replica is not None else 0,
            state.leader_epoch if state is not None else 0,
        )

    def _disk_failed(self, error: StorageError) -> None:
        """The log directory failed: lead nothing and acknowledge nothing more (invariant 32)."""
        self.context.cluster.report_log_dir_offline()
        for replica in self.by_key.values():
            replica.deliver(replica.state.fail_waiting(service_error(error)))
            replica.lose_readers(service_error(error))
