"""The leader's side of replication on one broker: the sessions of its followers."""

import structlog
from msgspec import Struct

from millstream_metadata.delta import Delta
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replication.follower_session import CandidateWatch, FollowerSession
from millstream_server.broker.replication.reassignment_throttle import ReassignmentThrottle
from millstream_server.broker.replication.transfers import Lane

_log = structlog.get_logger()


class Hello(Struct, frozen=True):
    """Identifies the follower and the session that open a lane (``ReplicationHello``)."""

    cluster_id: str
    follower_id: int
    follower_epoch: int
    leader_id: int
    session_id: int
    lane: Lane


class Leader:
    """Holds at most one session for each follower. It runs on the event loop."""

    def __init__(self, replicas: Replicas, cluster_id: str, watch: CandidateWatch) -> None:
        self._replicas = replicas
        self._context = replicas.context
        self._cluster_id = cluster_id
        self._watch = watch
        self._stopping = False
        self.sessions: dict[int, FollowerSession] = {}
        self.throttle = ReassignmentThrottle()

    def led(self, key: tuple[bytes, int]) -> None:
        """Notify the sessions that this broker has become a partition's leader, or is still its
        leader after a change to the partition."""
        for session in self.sessions.values():
            session.led(key)

    @property
    def node_epoch(self) -> int:
        """This broker's current node epoch."""
        return self._context.cluster.node_epoch

    def open(self, hello: Hello) -> FollowerSession:
        """Add a lane to the follower's session. A new session id replaces the older session.

        Raises ServiceError CLUSTER_MISMATCH, INVALID_REQUEST, STALE_NODE_EPOCH or
        NODE_SHUTTING_DOWN, or UNAVAILABLE if this broker's image does not contain the follower's
        registration yet.
        """
        if self._stopping:
            raise ServiceError(Reason.NODE_SHUTTING_DOWN, "the broker is stopping")
        self._check(hello)
        session = self.sessions.get(hello.follower_id)
        if session is None or session.session_id != hello.session_id:
            if session is not None:
                session.end(ServiceError(Reason.UNAVAILABLE, "the follower started a new session"))
            session = FollowerSession(
                self._replicas,
                self._watch,
                self.throttle,
                follower_id=hello.follower_id,
                node_epoch=hello.follower_epoch,
                session_id=hello.session_id,
            )
            self.sessions[hello.follower_id] = session
            _log.info("follower connected", follower_id=hello.follower_id)
        if hello.lane in session.open_lanes or session.node_epoch != hello.follower_epoch:
            raise ServiceError(
                Reason.INVALID_REQUEST,
                "hello: this lane of the session is already open, or the session has another "
                "node epoch",
            )
        session.open_lanes[hello.lane] = None
        return session

    def _check(self, hello: Hello) -> None:
        if hello.cluster_id != self._cluster_id:
            raise ServiceError(
                Reason.CLUSTER_MISMATCH,
                f"this is cluster {self._cluster_id}, not {hello.cluster_id}",
            )
        if hello.leader_id != self._context.node_id:
            raise ServiceError(
                Reason.INVALID_REQUEST, f"leader_id: this is node {self._context.node_id}"
            )
        if hello.follower_id == self._context.node_id or not hello.session_id:
            raise ServiceError(
                Reason.INVALID_REQUEST,
                "hello: follower_id is the leader's own id, or session_id is missing",
            )
        node = self._context.cluster.image.node(hello.follower_id)
        known = node.epoch if node is not None else 0
        if known > hello.follower_epoch:
            raise ServiceError(
                Reason.STALE_NODE_EPOCH,
                f"node {hello.follower_id} has registered again, with node epoch {known}",
            )
        if known < hello.follower_epoch:
            raise ServiceError(
                Reason.UNAVAILABLE,
                f"this broker does not know node epoch {hello.follower_epoch} of node "
                f"{hello.follower_id} yet",
            )

    def close(self, session: FollowerSession, reason: ServiceError) -> None:
        """Close a whole session, for example because one of its lanes has closed."""
        if self.sessions.get(session.follower_id) is session:
            del self.sessions[session.follower_id]
            _log.info("follower disconnected", follower_id=session.follower_id, reason=str(reason))
        session.end(reason)

    def image_changed(self, delta: Delta) -> None:
        """Close the sessions of followers whose node epoch is no longer current (KIP-903). The
        cluster calls this for every new image."""
        for session in list(self.sessions.values()):
            node = delta.image.node(session.follower_id)
            if node is None or node.epoch != session.node_epoch:
                reason = ServiceError(
                    Reason.STALE_NODE_EPOCH, "the follower's node epoch is no longer current"
                )
                self.close(session, reason)

    def stop(self) -> None:
        """Close all sessions, and reject new ones."""
        self._stopping = True
        for session in list(self.sessions.values()):
            self.close(session, ServiceError(Reason.NODE_SHUTTING_DOWN, "the broker is stopping"))
