"""This node's session with the active controller.

The session is measured by this node's monotonic clock, from the *send* of the last acknowledged
heartbeat (invariant 3; see ``session_lease``). So this node always stops before the controller
considers the session over. A node whose disk hangs sends no heartbeats, or it would stay a leader
although it cannot write.
"""

import asyncio
import random
from collections.abc import AsyncIterator, Callable

import grpc
import structlog

from millstream.shared.backoff import Backoff
from millstream_metadata.decisions.version import own_report
from millstream_metadata.delta import Delta
from millstream_metadata.image_codec import listener_records
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_protocol.v1 import metadata_command_pb2 as command_pb
from millstream_server.cluster.clock.cluster_clock import ClusterClock
from millstream_server.cluster.config import ClusterConfig
from millstream_server.cluster.metadata_plane import NodeRegistration
from millstream_server.cluster.node_retention import NodeRetention
from millstream_server.cluster.serving.public_messages import role_numbers
from millstream_server.cluster.session.controller_client import ControllerClient
from millstream_server.cluster.session.followed_image import FollowedImage
from millstream_server.cluster.session.image_lag import ImageLag
from millstream_server.cluster.session.known_history import KnownHistory
from millstream_server.cluster.session.metadata_channels import MetadataChannels
from millstream_server.cluster.session.session_lease import SessionLease
from millstream_server.runtime.identity import NodeIdentity
from millstream_server.runtime.rpc.errors import error_of, raise_status

_log = structlog.get_logger()
# These errors end the session itself, not only the connection.
_SESSION_OVER = frozenset({Reason.STALE_NODE_EPOCH, Reason.NODE_ID_IN_USE, Reason.CLUSTER_MISMATCH})
_HEARTBEATS_IN_FLIGHT_MAX = 16
_DISK_POLL_S = 0.05


class NodeSessionClient:
    """Registers this node, sends heartbeats, and registers again when the session is lost."""

    def __init__(
        self,
        identity: NodeIdentity,
        registration: NodeRegistration,
        followed: FollowedImage,
        channels: MetadataChannels,
        client: ControllerClient,
        config: ClusterConfig,
        clock: ClusterClock,
        random: random.Random,
        switch_followed_node: Callable[[str], None],
        retention: NodeRetention,
        history: KnownHistory,
    ) -> None:
        """``switch_followed_node`` is called with the controller's address when the followed
        metadata node is behind."""
        self._identity = identity
        self._registration = registration
        self._followed = followed
        self._channels = channels
        self._client = client
        self._config = config
        self._clock = clock
        self._random = random
        self._retention = retention
        self._history = history
        self._shutting_down = False
        self._log_dir_offline = False
        # Set to send the next heartbeat immediately.
        self._send_now = asyncio.Event()
        followed.subscribe(self._image_changed)
        self._lease = SessionLease()
        self._lag = ImageLag(config.image_timeout_ms)
        self._switch_followed_node = switch_followed_node
        self.node_epoch = 0
        # True after the controller responded that this node may stop.
        self.may_stop = False
        # Why the last registration was rejected; None if it was not.
        self.refusal: ServiceError | None = None

    def in_session(self) -> bool:
        """Return True while this node holds the lease of its session."""
        return self._lease.is_held(self._followed.image.version, self._clock.monotonic_ms())

    def ask_to_stop(self) -> None:
        """Send a heartbeat immediately that says that this node wants to stop."""
        self._shutting_down = True
        self._send_now.set()

    def report_log_dir_offline(self) -> None:
        """Report the failure of the log directory in a heartbeat, which is sent at once."""
        self._log_dir_offline = True
        self._send_now.set()

    def _image_changed(self, delta: Delta) -> None:
        """Send a heartbeat as soon as the cluster has a time, to get a reading of it."""
        self._inform_clock()
        if delta.image.clock.has_time != delta.previous.clock.has_time:
            self._send_now.set()

    def _inform_clock(self) -> None:
        if self.in_session():
            self._clock.informed_until_ms = self._lease.until_ms

    async def run(self) -> None:
        """Keep the session until cancelled."""
        backoff = Backoff(
            self._config.reconnect_ms_min, self._config.reconnect_ms_max, self._random
        )
        while True:
            await self._wait_for_disk()
            address = self._client.leader_address()
            try:
                await self._client.while_active(address, self._hold_session(address, backoff))
                error = ServiceError(Reason.UNAVAILABLE, "the session stream ended")
            except grpc.aio.AioRpcError as call_error:
                error = error_of(call_error)
            except (ServiceError, TimeoutError) as failure:
                error = (
                    failure
                    if isinstance(failure, ServiceError)
                    else ServiceError(Reason.TIMED_OUT, "the controller does not respond")
                )
            except Exception as failure:  # noqa: BLE001 - without this task the session ends
                _log.exception("session with the controller failed")
                error = ServiceError(Reason.INTERNAL, repr(failure))
            self._ended(error)
            hinted = "leader_address" in error.metadata
            self._client.failed(address, error)
            await self._client.pause(self._config.reconnect_ms_min if hinted else backoff.next_ms())

    def _ended(self, error: ServiceError) -> None:
        if error.reason in _SESSION_OVER:
            if error.reason == Reason.STALE_NODE_EPOCH:
                self.refusal = None
                _log.info("session with the controller lost", reason=str(error))
            else:
                self.refusal = error
                _log.warning("the controller rejected this node", reason=str(error))
            self._lose_session()
            if self.node_epoch:  # A starting node stops by itself, because of the refusal.
                self._history.stop_if_other(error)
        elif error.reason != Reason.NOT_CONTROLLER:
            _log.info("connection to the controller closed", reason=str(error))

    def _lose_session(self) -> None:
        was_in_session = self._lease.lose()
        self.may_stop = False
        if was_in_session and self._registration.on_session_lost is not None:
            self._registration.on_session_lost()

    async def _hold_session(self, address: str, backoff: Backoff) -> None:
        call = self._channels.stub(address).NodeSession()
        heartbeats: asyncio.Task[None] | None = None
        try:
            async with asyncio.timeout(self._config.call_timeout_ms / 1000):
                await call.write(pb.NodeSessionRequest(registration=self._registration_message()))
                response = await call.read()
            if not isinstance(response, pb.NodeSessionResponse):
                await raise_status(call)
                return
            registered = response.registered
            self._client.succeeded(address)
            backoff.reset()
            self.refusal = None
            await self._adopt(registered, address)
            sent: dict[int, int] = {}
            heartbeats = asyncio.get_running_loop().create_task(
                self._send_heartbeats(call, registered, sent)
            )
            await self._read_acks(call, address, registered, sent, heartbeats)
        finally:
            if heartbeats is not None:
                heartbeats.cancel()
                await asyncio.gather(heartbeats, return_exceptions=True)
            call.cancel()

    async def _adopt(self, registered: pb.Registered, address: str) -> None:
        if registered.HasField("history_id"):
            await self._history.learn(registered.history_id)
        if self.node_epoch != registered.node_epoch:
            # The node was fenced or replaced meanwhile, so the former session must not be used any
            # longer.
            self._lose_session()
            if self._registration.on_registered is not None:
                # Must be stored before anything is served in the new epoch (invariant 7, unclean
                # restarts).
                await self._registration.on_registered(registered.node_epoch)
            self.node_epoch = registered.node_epoch
            _log.info("registered with the controller", node_epoch=registered.node_epoch)
        # The first heartbeat shows the controller that this image has the registration (invariant
        # 3, node sessions).
        await self._follow_up_to(registered, address)

    async def _follow_up_to(self, registered: pb.Registered, address: str) -> None:
        try:
            await self._followed.wait_for_version(registered.version, self._config.image_timeout_ms)
        except ServiceError as error:
            if error.reason != Reason.TIMED_OUT:
                raise
            self._switch_followed_node(address)
            await self._followed.wait_for_version(registered.version, registered.session_timeout_ms)

    async def _send_heartbeats(
        self,
        call: "grpc.aio.StreamStreamCall[pb.NodeSessionRequest, pb.NodeSessionResponse]",
        registered: pb.Registered,
        sent: dict[int, int],
    ) -> None:
        async for heartbeat in self._heartbeats(registered):
            if len(sent) >= _HEARTBEATS_IN_FLIGHT_MAX:
                return  # no responses arrive; the reader ends the stream
            sent[heartbeat.sequence] = self._clock.monotonic_ms()
            await call.write(pb.NodeSessionRequest(heartbeat=heartbeat))

    async def _heartbeats(self, registered: pb.Registered) -> AsyncIterator[pb.NodeHeartbeat]:
        sequence = 0
        while True:
            await self._wait_for_disk()
            self._send_now.clear()
            sequence += 1
            yield pb.NodeHeartbeat(
                node_epoch=registered.node_epoch,
                sequence=sequence,
                version=self._followed.image.version,
                shutting_down=self._shutting_down,
                log_dir_offline=self._log_dir_offline,
                disk_refuses=self._disk_refuses(),
                archive_usable=self._archive_usable(),
                retention=self._retention.due_report(),
                clock=self._clock.report(),
            )
            try:
                async with asyncio.timeout(registered.heartbeat_interval_ms / 1000):
                    await self._send_now.wait()
            except TimeoutError:
                pass

    async def _read_acks(
        self,
        call: "grpc.aio.StreamStreamCall[pb.NodeSessionRequest, pb.NodeSessionResponse]",
        address: str,
        registered: pb.Registered,
        sent: dict[int, int],
        heartbeats: "asyncio.Task[None]",
    ) -> None:
        while True:
            # A controller that is silent for a whole session is considered gone.
            async with asyncio.timeout(registered.session_timeout_ms / 1000):
                response = await call.read()
            if not isinstance(response, pb.NodeSessionResponse):
                await raise_status(call)
                return
            if heartbeats.done():
                raise ServiceError(Reason.UNAVAILABLE, "heartbeats cannot be sent")
            ack = response.heartbeat_ack
            sent_ms = sent.pop(ack.sequence, None)
            if sent_ms is None:
                continue
            self._take_ack(address, ack, sent_ms + registered.session_timeout_ms)
            if self._shutting_down and not ack.may_stop:
                self._send_now.set()

    def _take_ack(self, address: str, ack: pb.NodeHeartbeatAck, until_ms: int) -> None:
        image = self._followed.image
        if ack.controller_epoch < image.controller_epoch:
            raise ServiceError(Reason.NOT_CONTROLLER, "the response is from a former controller")
        self._lease.grant(ack.version, until_ms)
        self.may_stop = ack.may_stop
        if ack.HasField("clock"):
            self._clock.synchronize(ack.clock)
        self._inform_clock()
        if self._lag.is_too_long(ack.version, image.version, self._clock.monotonic_ms()):
            _log.info(
                "the followed metadata node is behind, switching to another",
                version=image.version,
                newest_version=ack.version,
            )
            self._switch_followed_node(address)

    def _disk_refuses(self) -> bool:
        refuses = self._registration.disk_refuses
        return refuses is not None and refuses()

    def _archive_usable(self) -> bool | None:
        usable = self._registration.archive_usable
        return None if usable is None else usable()

    async def _wait_for_disk(self) -> None:
        stuck_ms = self._registration.stuck_ms
        limit_ms = self._config.session_timeout_ms // 2
        if stuck_ms is None or stuck_ms() <= limit_ms:
            return
        _log.error("disk is stalled, suspending heartbeats", stalled_ms=stuck_ms())
        while stuck_ms() > limit_ms:  # noqa: ASYNC110 - there is no event for it
            await asyncio.sleep(_DISK_POLL_S)
        _log.info("disk has recovered, resuming heartbeats")

    def _registration_message(self) -> pb.Registration:
        return pb.Registration(
            cluster_id=self._identity.cluster_id,
            node_id=self._identity.node_id,
            incarnation_id=self._identity.incarnation_id,
            roles=role_numbers(self._identity.roles),
            host=self._identity.host,
            port=self._identity.port,
            kafka_host=self._identity.kafka_host,
            kafka_port=self._identity.kafka_port,
            listeners=listener_records(self._identity.listeners),
            log_topics=self._identity.log_topics,
            rack=self._identity.rack,
            version=self._identity.version,
            directory_id=self._registration.directory_id,
            previous_epoch=self._registration.previous_epoch,
            clean_shutdown=self._registration.clean_shutdown,
            cut_logs=[
                command_pb.PartitionId(topic_id=topic_id, partition=partition)
                for topic_id, partition in self._registration.cut_logs
            ],
            session_timeout_ms=self._config.session_timeout_ms,
            metadata_versions=own_report(self._config.metadata_version_max),
            history_id=self._history.history_id,
        )
