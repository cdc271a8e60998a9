"""Protocols for access to the cluster's metadata, implemented by ``ClusterView``."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Protocol

from msgspec import Struct

from millstream_metadata.delta import Delta
from millstream_metadata.image import Image
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_server.cluster.node_retention import NodeRetention
from millstream_server.runtime.rpc.callers import Caller

Subscriber = Callable[[Delta], None]
Unsubscribe = Callable[[], None]


class MetadataPlane(Protocol):
    """The cluster's metadata, for use on the event loop. Not thread-safe."""

    @property
    def image(self) -> Image:
        """The newest image that this node knows. Its version never decreases, and is 0 until the
        first image arrives."""

    @property
    def voters(self) -> Mapping[int, str]:
        """The address of each voter of the metadata quorum, as far as this node knows."""

    @property
    def retention(self) -> NodeRetention:
        """The default retention that applies on this node, as of ``image``."""

    def subscribe(self, subscriber: Subscriber) -> Unsubscribe:
        """Call ``subscriber`` on the event loop after every change of the image, in order.

        If an image is already known, the subscriber is called immediately with a delta from the
        empty image to it. Subscribers must not block or raise: an exception is logged, and the
        other subscribers are still called. Returns a function that ends the subscription.
        """

    async def wait_for_version(self, version: int, *, timeout_ms: int | None = None) -> Image:
        """The image as soon as it has at least this version.

        Raises ServiceError TIMED_OUT after ``timeout_ms`` (default: the configured request
        timeout), THROTTLED when too many callers are waiting, NODE_SHUTTING_DOWN when stopped.
        """

    async def execute(
        self,
        request: pb.ExecuteRequest,
        *,
        timeout_ms: int | None = None,
        caller: Caller | None = None,
    ) -> pb.ExecuteResponse:
        """Execute a write on the active controller and retry while that is safe.

        A write with a request id is executed only once, however often it is retried. A write
        without an id gets one from this node's own session. Returns after the commit.
        ``response.version`` is the version of the image that includes the write; use
        ``wait_for_version`` to see the write on this node. Raises ServiceError with the request's
        own reasons, and QUORUM_UNAVAILABLE or TIMED_OUT when the outcome is unknown.

        ``caller`` is the client that requested the write, or None if the node writes for itself.
        """

    async def read_barrier(self, *, timeout_ms: int | None = None) -> Image:
        """An image that includes everything acknowledged by any node before this call began.

        Raises ServiceError QUORUM_UNAVAILABLE or TIMED_OUT.
        """

    def in_touch(self) -> bool:
        """False while this node cannot reach a controller, so that its image may be out of date.
        Always True for nodes without a session."""

    async def describe_quorum(self) -> pb.DescribeQuorumResponse:
        """The quorum as described by one of its nodes. Raises ServiceError UNAVAILABLE."""

    async def alter_quorum(
        self, request: pb.AlterQuorumRequest, timeout_ms: int, caller: Caller
    ) -> pb.AlterQuorumResponse:
        """Change the members of the quorum on the active controller. Raises ServiceError."""


class NodePlane(MetadataPlane, Protocol):
    """The metadata for brokers and coordinators, which have a session of their own."""

    @property
    def node_epoch(self) -> int:
        """Epoch of this node's registration; 0 before the first one (invariant 3, node
        sessions)."""

    def in_session(self) -> bool:
        """Return True while this node's session is valid (invariant 3, node sessions).

        The session is measured on this node's monotonic clock. It counts from the time of sending
        the last acknowledged heartbeat whose image version has reached this node. Without a valid
        session, a leader does not serve reads that must be current, and a coordinator serves no
        requests.
        """

    async def wait_registered(self, *, timeout_ms: int | None = None) -> int:
        """The node epoch, once this node's own image has its registration and it is not fenced.

        Raises ServiceError TIMED_OUT, or the reason why the registration was rejected:
        NODE_ID_IN_USE (also for its address) or CLUSTER_MISMATCH. The timeout restarts at the first
        rejection.
        """

    async def drain(self, *, timeout_ms: int) -> bool:
        """Notify the controller that this node wants to stop, and wait for the drain.

        Returns True once this node's own image shows that it owns no shards, and is in the ISR only
        of partitions without a leader. Returns False without a valid session, or ``timeout_ms``
        after the first call. The controller then moves everything away when the session expires.
        """

    def report_log_dir_offline(self) -> None:
        """Notify the controller that the log directory failed. This process will not lead any
        partition again until it is restarted."""


class NodeRegistration(Struct, frozen=True):
    """The data that a node registers with, besides its identity. It is passed to
    ``ClusterView``."""

    # Random id of the log directory, 16 bytes; empty for nodes without one.
    directory_id: bytes = b""
    # Node epoch before the last stop, 0 for none, and whether that stop was clean.
    previous_epoch: int = 0
    clean_shutdown: bool = False
    # The (topic id, partition) of each log that recovery truncated (invariant 7, unclean restarts).
    cut_logs: Sequence[tuple[bytes, int]] = ()
    # Awaited with the new node epoch before its first heartbeat, and therefore before anything is
    # served in that epoch. A broker uses this to store the epoch on disk (invariant 7, unclean
    # restarts).
    on_registered: Callable[[int], Awaitable[None]] | None = None
    # Returns how long the current disk operation has been running, in milliseconds. If it takes
    # more than half the session timeout, no heartbeats or registrations are sent until it
    # completes, so that a node whose disk hangs is fenced. None for a node without a disk.
    stuck_ms: Callable[[], int] | None = None
    # Returns True while this node's disk rejects appends. Every heartbeat carries the result. None
    # for a node without a disk.
    disk_refuses: Callable[[], bool] | None = None
    # Returns ``NodeHeartbeat.archive_usable``. None for a node that is not a broker.
    archive_usable: Callable[[], bool | None] | None = None
    # Called when the controller ended the session (fenced or replaced). The node registers again.
    on_session_lost: Callable[[], None] | None = None
