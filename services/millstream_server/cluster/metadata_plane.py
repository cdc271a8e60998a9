"""Protocols for access to the cluster's metadata, implemented by ``ClusterView``."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Protocol

from millstream_metadata.delta import Delta
from millstream_metadata.image import Image
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_server.runtime.rpc.callers import Caller

Subscriber = Callable[[Delta], None]
Unsubscribe = Callable[[], None]


class MetadataPlane(Protocol):
    """The cluster's metadata, for use on the event loop. Not thread-safe."""

    @property
    def image(self) -> Image:
        """The newest image known here. Never goes back; version 0 until the first one arrives."""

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
        without one gets an id from this node's own session. Returns after the commit;
        ``response.version`` is the version of the image that includes the write (use
        ``wait_for_version`` to see it here). Raises ServiceError with the request's own reasons,
        and QUORUM_UNAVAILABLE or TIMED_OUT when the outcome is unknown.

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


class NodePlane(MetadataPlane, Protocol):
    """The metadata for brokers and coordinators, which have a session of their own."""

    @property
    def node_epoch(self) -> int:
        """Epoch of this node's registration; 0 before the first one (invariant 3)."""

    def in_session(self) -> bool:
        """True while this node's session lasts. It is measured by this node's monotonic clock, from
        the send of the last answered heartbeat whose image version has arrived here (invariant 3).
        Outside of its session a leader does not answer reads that must be current, and a
        coordinator answers nothing."""

    async def wait_registered(self, *, timeout_ms: int | None = None) -> int:
        """The node epoch, once this node's own image has its registration and it is not fenced.

        Raises ServiceError TIMED_OUT, or the reason why the registration was refused:
        NODE_ID_IN_USE or CLUSTER_MISMATCH.
        """

    async def drain(self, *, timeout_ms: int) -> bool:
        """Tell the controller that this node wants to stop, and wait. Returns True once this node's
        own image shows that it owns no shards and is in sync only in partitions without a leader.
        Returns False outside of the session, or ``timeout_ms`` after the first call; the controller
        then moves everything away once the session ends."""

    def report_log_dir_offline(self) -> None:
        """Tell the controller that the log directory failed. This process will not lead any
        partition again until it is restarted."""


@dataclass(frozen=True, slots=True)
class NodeRegistration:
    """What a node registers with, besides its identity. Passed to ``ClusterView``."""

    # Random id of the log directory, 16 bytes; empty for nodes without one.
    directory_id: bytes = b""
    # Node epoch before the last stop, 0 for none, and whether that stop was clean.
    previous_epoch: int = 0
    clean_shutdown: bool = False
    # (topic id, partition) of logs that lost data in their recovery (invariant 7).
    cut_logs: Sequence[tuple[bytes, int]] = ()
    # Awaited with the new node epoch before the first heartbeat in it, and so before anything is
    # served in it. A broker stores the epoch on disk here (invariant 7).
    on_registered: Callable[[int], Awaitable[None]] | None = None
    # How long the current disk operation has been running, milliseconds. If it takes more than half
    # a session, no heartbeats or registrations are sent until it ends, so that a node whose disk
    # hangs is fenced. None: no disk.
    stuck_ms: Callable[[], int] | None = None
    # True while this node's disk refuses appends; sent with every heartbeat. None: no disk.
    disk_refuses: Callable[[], bool] | None = None
    # Called when the controller ended the session (fenced or replaced). The node registers again.
    on_session_lost: Callable[[], None] | None = None
