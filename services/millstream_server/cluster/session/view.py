"""``ClusterView``: the cluster's metadata and the session of a process. One per process."""

import asyncio
import random
from collections.abc import Callable, Mapping, Sequence
from functools import partial

import structlog

from millstream_metadata.delta import Delta
from millstream_metadata.image import Image
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_raft.membership.members import Membership
from millstream_server.cluster.clock.cluster_clock import ClusterClock
from millstream_server.cluster.config import ClusterConfig
from millstream_server.cluster.metadata_plane import NodeRegistration, Subscriber, Unsubscribe
from millstream_server.cluster.node_retention import NodeRetention
from millstream_server.cluster.session.controller_client import ControllerClient
from millstream_server.cluster.session.first_policy import check_first_policy
from millstream_server.cluster.session.followed_image import FollowedImage
from millstream_server.cluster.session.image_follower import ImageFollower
from millstream_server.cluster.session.known_history import KnownHistory
from millstream_server.cluster.session.leader_moves import await_leader_moves
from millstream_server.cluster.session.metadata_channels import MetadataChannels
from millstream_server.cluster.session.node_session import NodeSessionClient
from millstream_server.cluster.session.partition_quota import within_quota
from millstream_server.cluster.session.request_sessions import RequestSessions
from millstream_server.runtime.identity import NodeIdentity
from millstream_server.runtime.network.channels import Dial, dial_plaintext
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.system.background_tasks import BackgroundTasks

_log = structlog.get_logger()
_POLL_S = 0.02


class ClusterView:
    """Implements ``NodePlane``. ``bootstrap`` names the metadata nodes for the first contact, as
    (node id, "host:port"). See ``MetadataChannels`` for ``stored_voters`` and ``store_voters``."""

    def __init__(
        self,
        identity: NodeIdentity,
        bootstrap: Sequence[tuple[int, str]],
        *,
        clock: ClusterClock,
        random: random.Random,
        config: ClusterConfig | None = None,
        registration: NodeRegistration | None = None,
        dial: Dial = dial_plaintext,
        stored_voters: Membership | None = None,
        store_voters: Callable[[Membership], None] = lambda _: None,
        history: KnownHistory | None = None,
    ) -> None:
        """Build the view without starting it. Without ``registration``, the view follows the image
        but has no session, which suits nodes that have only the metadata role. Raises ValueError
        for an invalid configuration."""
        config = config or ClusterConfig()
        config.validate()
        identity.validate()
        self._identity = identity
        self._config = config
        self._clock = clock
        self._channels = MetadataChannels(bootstrap, dial, stored_voters, store_voters)
        self._followed = FollowedImage(config.version_waiters_max)
        self.retention = NodeRetention(
            identity.node_id, config.retention, config.chosen_retention_ms
        )
        self._followed.subscribe(self.retention.image_changed)
        self._followed.subscribe(clock.image_changed)
        history = history or KnownHistory()
        self._follower = ImageFollower(
            self._followed, self._channels, identity, history, config, random
        )
        self._client = ControllerClient(
            self._channels, config, clock, random, self._follower.learn_voters_from
        )
        self._requests = RequestSessions(self._client, config.request_sessions_max)
        self._session: NodeSessionClient | None = None
        if registration is not None:
            self._session = NodeSessionClient(
                identity,
                registration,
                self._followed,
                self._channels,
                self._client,
                config,
                clock,
                random,
                self._follower.switch_to,
                self.retention,
                history,
            )
        # When this node was first asked to stop, monotonic milliseconds.
        self._asked_to_stop_ms: int | None = None
        self._followed.subscribe(self._note_controller)
        self._tasks = BackgroundTasks()

    @property
    def image(self) -> Image:
        """The newest image that this node knows."""
        return self._followed.image

    @property
    def voters(self) -> Mapping[int, str]:
        """The address of each voter of the metadata quorum, as far as this node knows."""
        return self._channels.voters

    @property
    def node_epoch(self) -> int:
        """The epoch of this node's registration, or 0 if it has none."""
        return self._session.node_epoch if self._session is not None else 0

    async def start(self) -> None:
        """Start to follow the image and to register; waits for neither."""
        self._tasks.start("node-follows-image", self._follower.run)
        if self._session is not None:
            self._tasks.start("node-holds-session", self._session.run)

    async def stop(self) -> None:
        """End the session and the watch without draining. Safe to call twice."""
        self._followed.stop()
        await self._tasks.stop()
        await self._channels.close()

    def subscribe(self, subscriber: Subscriber) -> Unsubscribe:
        """Call ``subscriber`` after every change of the image, and at once if an image is known."""
        return self._followed.subscribe(subscriber)

    async def wait_for_version(self, version: int, *, timeout_ms: int | None = None) -> Image:
        """Return the image once it has at least this version. Raises ServiceError."""
        return await self._followed.wait_for_version(version, self._timeout_ms(timeout_ms))

    async def execute(
        self,
        request: pb.ExecuteRequest,
        *,
        timeout_ms: int | None = None,
        caller: Caller | None = None,
    ) -> pb.ExecuteResponse:
        """Execute a write on the active controller. The partitions that it creates count against
        the caller's quota. Raises ServiceError."""
        if self._config.awaits_policies:
            check_first_policy(request, self.image)
        execute = partial(self._requests.execute, request, self._timeout_ms(timeout_ms), caller)
        if caller is None or not caller.account.limited:
            response = await execute()
        else:
            response = await within_quota(
                request, caller, self.image, execute, self.wait_for_version
            )
        await await_leader_moves(
            request, response, partial(self.wait_for_version, timeout_ms=timeout_ms)
        )
        return response

    async def read_barrier(self, *, timeout_ms: int | None = None) -> Image:
        """Return an image with every write that was acknowledged before this call. Raises
        ServiceError."""
        milliseconds = self._timeout_ms(timeout_ms)
        version = await self._client.read_barrier(milliseconds)
        return await self._followed.wait_for_version(version, milliseconds)

    async def describe_quorum(self) -> pb.DescribeQuorumResponse:
        """Ask a metadata node to describe the quorum. Raises ServiceError."""
        return await self._client.describe_quorum()

    async def alter_quorum(
        self, request: pb.AlterQuorumRequest, timeout_ms: int, caller: Caller
    ) -> pb.AlterQuorumResponse:
        """Change the members of the quorum on the active controller. Raises ServiceError."""
        return await self._client.alter_quorum(request, timeout_ms, caller)

    def in_touch(self) -> bool:
        """Return False if this node has a session that is not valid, so that its image may be out
        of date."""
        return self._session is None or self._session.in_session()

    def in_session(self) -> bool:
        """Return True if this node has a session, and the session is valid."""
        return self._session is not None and self._session.in_session()

    async def wait_registered(self, *, timeout_ms: int | None = None) -> int:
        """Return the node epoch, once the image shows this node as registered and not fenced.
        Raises ServiceError."""
        session = self._own_session()
        deadline_ms = self._clock.monotonic_ms() + self._timeout_ms(timeout_ms)
        was_refused = False
        while True:
            node = self.image.node(self._identity.node_id)
            if (
                node is not None
                and node.epoch == session.node_epoch
                and not node.fenced
                and session.in_session()
            ):
                return node.epoch
            refusal = session.refusal
            if refusal is not None and refusal.reason == Reason.CLUSTER_MISMATCH:
                raise refusal
            if refusal is not None and not was_refused:
                # A controller that has just been elected grants dead nodes a whole new session.
                was_refused = True
                deadline_ms = self._clock.monotonic_ms() + self._timeout_ms(timeout_ms)
            if self._clock.monotonic_ms() >= deadline_ms:
                raise refusal or ServiceError(
                    Reason.TIMED_OUT, "the node could not register in time: no active controller"
                )
            await asyncio.sleep(_POLL_S)

    async def drain(self, *, timeout_ms: int) -> bool:
        """Notify the controller that this node wants to stop, and wait until other nodes have taken
        over its work. Returns False if the timeout expires first."""
        session = self._own_session()
        if self._asked_to_stop_ms is None:
            self._asked_to_stop_ms = self._clock.monotonic_ms()
            session.ask_to_stop()
        deadline_ms = self._asked_to_stop_ms + timeout_ms
        while not (session.may_stop and self._holds_nothing()):
            if self._clock.monotonic_ms() >= deadline_ms:
                _log.warning("draining did not finish in time", timeout_ms=timeout_ms)
                return False
            if not session.in_session():
                _log.warning("cannot drain without a session with the controller")
                return False
            await asyncio.sleep(_POLL_S)
        return True

    def report_log_dir_offline(self) -> None:
        """Notify the controller that the log directory has failed."""
        self._own_session().report_log_dir_offline()

    def _note_controller(self, delta: Delta) -> None:
        if delta.controller_changed:
            image = delta.image
            self._client.controller_elected(image.controller_id, image.controller_epoch)

    def _holds_nothing(self) -> bool:
        node_id = self._identity.node_id
        counts = any(
            # The high watermark waits for every replica in the ISR until its session expires.
            partition.leader_id is not None and node_id in partition.isr
            for _, partition in self.image.partitions_of_node(node_id)
        )
        return not counts and not self.image.shards_owned_by(node_id)

    def _own_session(self) -> NodeSessionClient:
        if self._session is None:
            raise RuntimeError("this view was created without a registration")
        return self._session

    def _timeout_ms(self, timeout_ms: int | None) -> int:
        return self._config.request_timeout_ms if timeout_ms is None else timeout_ms
