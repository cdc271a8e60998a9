"""Finds the replicas that requests name, and redirects clients to leaders on other brokers."""

import asyncio
from collections.abc import Callable

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.kafka.protocol.encoding.wire import NO_UUID

# A client may learn of a new leader just before that leader is ready. After an error the client
# would back off for up to half a second, so its request waits here instead.
_TAKE_OVER_S = 0.25
_LOOK_S = 0.005
# After a wait times out, as it does for a deleted topic, requests do not wait for this long. Many
# such waits would delay all other requests.
_NO_WAITS_S = 5.0
_MOVED = (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.FENCED_LEADER_EPOCH)


class Leaders:
    """Finds partition leaders. An ``epoch`` argument is the client's current leader epoch, and a
    negative value disables the check."""

    def __init__(self, replicas: Replicas) -> None:
        self._replicas = replicas
        self.by_key = replicas.by_key
        self.context = replicas.context
        self.reader = replicas.reader
        self._no_waits_until_s = 0.0

    def topic_id(self, name: str, given: bytes = NO_UUID) -> bytes:
        """Return a topic's id. Newer requests have the id and an empty name. An unknown name yields
        an id that no topic has."""
        return self.context.cluster.image.topic_ids.get(name, given)

    def find(
        self, topic_id: bytes, number: int, epoch: int = -1, *, or_follower: bool = False
    ) -> Replica:
        """Return the leader replica or, with ``or_follower``, any ISR member. Raises
        ServiceError."""
        replica = self._replicas.find_any(topic_id, number)
        replica.check_fetchable(epoch if epoch >= 0 else None)
        if not or_follower:
            replica.check_readable()
        return replica

    def is_coming(self, topic_id: bytes, number: int, epoch: int = -1) -> bool:
        """Return True if this broker does not lead the partition in ``epoch``, but may do
        so soon."""
        replica = self.by_key.get((topic_id, number))
        if replica is not None and replica.state.leading:
            return epoch > replica.state.leader_epoch
        known = self.context.cluster.image.partition(topic_id, number)
        return (
            known is None or known.leader_id == self.context.node_id or epoch > known.leader_epoch
        )

    def elsewhere(
        self, topic_id: bytes, number: int, code: int, listener: str
    ) -> tuple[tuple[int, int], tuple[int, str, int, str | None]] | None:
        """If the error code redirects the client to another broker, return the leader's id and
        epoch, and its endpoint on the client's listener: id, host, port and rack (KIP-951)."""
        image = self.context.cluster.image
        known = image.partition(topic_id, number)
        if code not in _MOVED or known is None or known.leader_id == self.context.node_id:
            return None
        leader = image.node(known.leader_id)
        if leader is None or not (found := leader.listener(listener)).kafka_port:
            return None
        endpoint = (leader.node_id, found.kafka_host, found.kafka_port, leader.rack or None)
        return (leader.node_id, known.leader_epoch), endpoint

    async def wait_for_leadership(self, is_coming: Callable[[], bool]) -> None:
        """Wait briefly while this broker may be about to become the leader."""
        now_s = self.context.loop_time
        looked_s = now_s()
        if looked_s < self._no_waits_until_s:
            return
        deadline_s = looked_s + _TAKE_OVER_S
        while is_coming():
            if now_s() >= deadline_s:
                self._no_waits_until_s = deadline_s + _NO_WAITS_S
                return
            # Checking thousands of partitions is slow, so sleep in proportion.
            await asyncio.sleep(_LOOK_S + 10 * (now_s() - looked_s))
            looked_s = now_s()


def partition_code(error: ServiceError, *, by_id: bool = False) -> ErrorCode:
    """Return the Kafka code for a partition's error. ``by_id`` is true if the request identifies
    topics by id."""
    # Java's consumer exits if a fetch returns LEADER_NOT_AVAILABLE.
    if error.reason == Reason.LEADER_NOT_AVAILABLE:
        return ErrorCode.NOT_LEADER_OR_FOLLOWER
    if error.reason == Reason.PERMISSION_DENIED:
        return ErrorCode.TOPIC_AUTHORIZATION_FAILED
    if error.reason == Reason.UNKNOWN_TOPIC and by_id:
        return ErrorCode.UNKNOWN_TOPIC_ID
    return error.reason.kafka_code
