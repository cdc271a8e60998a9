"""The share sessions of one broker. This module does no I/O.

A session remembers the partitions from which a member fetches, so that its later requests need only
list the changes. Each request carries the session's next epoch. Sessions are not stored: a client
opens a new session after it has lost its connection.
"""

from collections.abc import Callable, Collection, Iterable
from itertools import islice

from msgspec import Struct

from millstream.v1 import queue_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.queues.state.group import PartitionKey

OPENING_EPOCH = 0
CLOSING_EPOCH = -1
_EPOCH_MAX = (1 << 31) - 1
_SESSIONS_MAX = 10_000
# Kafka's clients open one.
SESSIONS_PER_CONNECTION_MAX = 4
# For all sessions together.
_PARTITIONS_MAX = 500_000
_HELD_MAX = 500_000
PARTITIONS_PER_SESSION_MAX = 10_000
REJECTED_PER_SESSION_MAX = 16


class ShareSession(Struct, eq=False):
    """The session of one member."""

    group_id: str
    member_id: str
    # The connection that opened the session, and the client's address.
    connection: object
    address: str
    partitions: dict[PartitionKey, None] = {}
    # Some of the partitions that are unknown or denied. A client lists a partition only once, so
    # it would not notice a lasting error, or its end, if the session forgot all of them.
    rejected: list[PartitionKey] = []
    has_dropped_partitions: bool = False
    # The lock id of each record that the member has not acknowledged, by topic name, partition and
    # offset. With these ids, closing the session cannot release records that the member has
    # received through another broker or a later session.
    held: dict[tuple[str, int, int], int] = {}
    # The lock ids of the calls whose records never reached the member, until the coordinator has
    # confirmed their return.
    abandoned: list[int] = []
    next_epoch: int = 1
    # The lock duration that the coordinator has reported last.
    lock_duration_ms: int = 0
    is_closed: bool = False


class ShareSessions:
    """Holds a limited number of sessions. The methods raise ServiceError."""

    def __init__(
        self,
        sessions_max: int = _SESSIONS_MAX,
        partitions_max: int = _PARTITIONS_MAX,
        held_max: int = _HELD_MAX,
    ) -> None:
        self._sessions_max = sessions_max
        self._partitions_left = partitions_max
        self._held_left = held_max
        self._by_member: dict[tuple[str, str], ShareSession] = {}
        self._by_connection: dict[object, dict[ShareSession, None]] = {}

    def open(self, group_id: str, member_id: str, connection: object, address: str) -> ShareSession:
        """Open a session. If the member has one already, it starts again and keeps its locks."""
        session = self._by_member.get((group_id, member_id))
        others = self._by_connection.get(connection, {})
        if session not in others and len(others) >= SESSIONS_PER_CONNECTION_MAX:
            raise ServiceError(
                Reason.SHARE_SESSION_LIMIT_REACHED,
                f"the connection already has {SESSIONS_PER_CONNECTION_MAX} share sessions",
            )
        if session is not None:
            self._remove(session)
            session.connection, session.address, session.next_epoch = connection, address, 1
        elif len(self._by_member) >= self._sessions_max:
            raise ServiceError(
                Reason.SHARE_SESSION_LIMIT_REACHED,
                f"the broker already has {self._sessions_max} share sessions",
            )
        else:
            session = ShareSession(group_id, member_id, connection, address)
        self._by_member[group_id, member_id] = session
        self._by_connection.setdefault(connection, {})[session] = None
        return session

    def resume(self, group_id: str, member_id: str, epoch: int) -> ShareSession:
        """Return the session of a request that does not open one, and close it if the epoch says
        so."""
        session = self._by_member.get((group_id, member_id))
        if epoch == OPENING_EPOCH:
            raise ServiceError(
                Reason.INVALID_SHARE_SESSION_EPOCH, "only ShareFetch can open a share session"
            )
        if session is None:
            raise ServiceError(Reason.SHARE_SESSION_NOT_FOUND, "the member has no share session")
        if epoch == CLOSING_EPOCH:
            self._close(session)
        elif epoch == session.next_epoch:
            session.next_epoch = epoch % _EPOCH_MAX + 1
        else:
            raise ServiceError(
                Reason.INVALID_SHARE_SESSION_EPOCH,
                f"the share session expects the epoch {session.next_epoch}, not {epoch}",
            )
        return session

    def change_partitions(
        self,
        session: ShareSession,
        added: Iterable[PartitionKey],
        forgotten: Iterable[PartitionKey],
        readable: Callable[[Iterable[PartitionKey]], Collection[PartitionKey]],
    ) -> None:
        """Apply the changes that a ShareFetch lists. Only the partitions that ``readable`` returns
        join the session and count against the limits."""
        partitions = dict(session.partitions)
        new = dict.fromkeys(key for key in (*session.rejected, *added) if key not in partitions)
        for key in forgotten:
            partitions.pop(key, None)
            new.pop(key, None)
        admitted = readable(new)
        rejected = [key for key in new if key not in admitted]
        if session.has_dropped_partitions and not set(session.rejected).issubset(rejected):
            raise ServiceError(
                Reason.INVALID_SHARE_SESSION_EPOCH,
                "the share session has dropped unknown or denied partitions; open it again",
            )
        partitions |= dict.fromkeys(admitted)
        if len(partitions) > PARTITIONS_PER_SESSION_MAX:
            raise ServiceError(
                Reason.SHARE_SESSION_LIMIT_REACHED,
                f"a share session can have at most {PARTITIONS_PER_SESSION_MAX} partitions",
            )
        growth = len(partitions) - len(session.partitions)
        if growth > self._partitions_left:
            raise ServiceError(
                Reason.SHARE_SESSION_LIMIT_REACHED,
                "the share sessions of the broker have too many partitions",
            )
        self._partitions_left -= growth
        session.partitions = partitions
        session.rejected = rejected[:REJECTED_PER_SESSION_MAX]
        session.has_dropped_partitions |= len(rejected) > REJECTED_PER_SESSION_MAX

    def note_delivered(
        self, session: ShareSession, lock_id: int, deliveries: Iterable[pb.Delivery]
    ) -> None:
        """Remember the records that an open session must release when it closes. Beyond the limit,
        the session forgets its oldest records, whose locks then expire instead."""
        held = session.held
        size_max = len(held) + self._held_left
        for delivery in deliveries:
            topic, number = delivery.topic, delivery.partition
            for record in delivery.records:
                held[topic, number, record.offset] = lock_id
        for key in list(islice(held, max(0, len(held) - size_max))):
            del held[key]
        self._held_left = size_max - len(held)

    def note_acknowledged(
        self, session: ShareSession, acknowledgements: Iterable[pb.Acknowledgement]
    ) -> None:
        """Forget the records whose outcomes are stored."""
        if session.is_closed:
            return
        for outcome in acknowledgements:
            if outcome.type != pb.ACKNOWLEDGE_TYPE_RENEW:
                topic, number = outcome.topic, outcome.partition
                for offset in outcome.offsets:
                    if session.held.pop((topic, number, offset), None) is not None:
                        self._held_left += 1

    def close_all(self, connection: object) -> list[ShareSession]:
        """Close the sessions of a connection, and return them."""
        sessions = list(self._by_connection.get(connection, ()))
        for session in sessions:
            self._close(session)
        return sessions

    def _close(self, session: ShareSession) -> None:
        session.is_closed = True
        self._held_left += len(session.held)
        self._remove(session)

    def _remove(self, session: ShareSession) -> None:
        del self._by_member[session.group_id, session.member_id]
        others = self._by_connection[session.connection]
        del others[session]
        if not others:
            del self._by_connection[session.connection]
        self._partitions_left += len(session.partitions)
        session.partitions, session.rejected, session.has_dropped_partitions = {}, [], False
