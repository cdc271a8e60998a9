"""Registrations, heartbeats and fencing on the active controller.

Session deadlines are measured by this node's monotonic clock, but only a committed command ends a
session (invariants 1a and 3: controller epochs and node sessions). A heartbeat is answered after a
round trip to the quorum that began after its receipt; heartbeats received close together share a
round.

A drained broker is fenced before its session expires only if its own image showed that it led no
partition. It could otherwise still respond as a leader, with an outdated end offset.
"""

import asyncio
from collections.abc import Coroutine
from typing import Any

import structlog

from millstream.transport.shielding import shield
from millstream_metadata.decisions.nodes import (
    decide_heartbeat,
    decide_listeners,
    decide_log_topics,
    decide_registration,
    expire_sessions,
    fence,
    may_stop,
)
from millstream_metadata.image import NodeState
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_protocol.v1.metadata_command_pb2 import MetadataVersionReport
from millstream_server.metadata.config import MetadataConfig
from millstream_server.metadata.controller import Controller
from millstream_server.metadata.idle_sessions import IdleSessions
from millstream_server.metadata.metrics import MetadataMetrics
from millstream_server.metadata.node_sessions import NodeSessions
from millstream_server.metadata.timekeeper import Timekeeper
from millstream_server.runtime.identity import NodeIdentity
from millstream_server.runtime.network.reconnect_probe import ReconnectProbe
from millstream_server.runtime.system.background_tasks import BackgroundTasks
from millstream_server.runtime.system.interfaces import MachineClock

_log = structlog.get_logger()
_WATCH_MS_MIN = 20
_WATCH_MS_MAX = 1_000
_IDLE_CHECK_MS = 60_000
# Reason for the end of a session whose node stopped on purpose.
_STOPPED = "stopped after draining"
# Shorter delays are normal for an event loop.
_PAUSE_MS_MIN = 200


_Session = tuple[int, int, int]


def _session(node: NodeState) -> _Session:
    """Identifies a session: the registered version changes when a session ends."""
    return node.node_id, node.epoch, node.registered_version


class NodeSessionStream:
    """The open ``NodeSession`` stream of one node. ``ended`` resolves to the error with which the
    stream must close."""

    def __init__(self, registration: pb.Registration, node_epoch: int) -> None:
        self.registration = registration
        self.node_id = registration.node_id
        self.node_epoch = node_epoch
        self.ended: asyncio.Future[ServiceError] = asyncio.get_running_loop().create_future()
        # For a node that wants to stop: the version since which it has led no partition and owned
        # no shard. Otherwise None. Once the node's own image has reached this version, the node may
        # stop, and nothing waits for its session to expire.
        self._idle_version: int | None = None
        self.may_stop = False

    def note_idle(self, version: int, *, node_version: int, idle: bool) -> None:
        """Record whether the node wants to stop and is fully drained in the image of ``version``.
        ``node_version`` is the version of the node's own image."""
        if not idle:
            self._idle_version = None
        elif self._idle_version is None:
            self._idle_version = version
        self.may_stop = self._idle_version is not None and node_version >= self._idle_version

    def end(self, error: ServiceError) -> None:
        """Ask the stream to end."""
        if not self.ended.done():
            self.ended.set_result(error)


class NodeLiveness:
    """Manages the sessions of all nodes while this node is the active controller."""

    def __init__(
        self,
        controller: Controller,
        identity: NodeIdentity,
        config: MetadataConfig,
        clock: MachineClock,
        probe: ReconnectProbe,
        metrics: MetadataMetrics,
    ) -> None:
        self._controller = controller
        self._identity = identity
        self._config = config
        self._clock = clock
        self._probe = probe
        self._metrics = metrics
        self.sessions = NodeSessions()
        self._timekeeper = Timekeeper(controller, identity.node_id, clock)
        self._idle = IdleSessions(config.request_session_idle_ms)
        self._idle_checked_ms = clock.monotonic_ms()
        self._streams: dict[int, NodeSessionStream] = {}
        # The registrations that are being committed, and have no stream yet.
        self._registering: list[pb.Registration] = []
        # Sessions whose fence command was proposed and may still be committed. They are not
        # renewed, regardless of the order in which the quorum commits (invariant 3, node sessions).
        self._ending: set[_Session] = set()
        # Node id -> epoch of the nodes whose last heartbeat said that their disk rejects appends.
        self.refusing_disks: dict[int, int] = {}
        # Node id -> ``archive_usable`` of the node's last heartbeat, if it was set.
        self.archive_usable: dict[int, bool] = {}
        self._tasks: set[asyncio.Task[object]] = set()
        self._session_watch = BackgroundTasks()
        self._gathered: asyncio.Task[int] | None = None
        controller.on_activity(self._activity_changed)

    def start(self) -> None:
        """Start to check the sessions for timeouts."""
        self._session_watch.start("controller-watches-sessions", self._watch_sessions)

    async def stop(self) -> None:
        """End all streams and stop checking."""
        self._end_streams(
            ServiceError(Reason.NODE_SHUTTING_DOWN, "the metadata node is shutting down")
        )
        await self._session_watch.stop()
        for task in tuple(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def metadata_versions(self) -> dict[int, MetadataVersionReport]:
        """The reports of the nodes whose current registration has an open stream, by node id."""
        image = self._controller.image
        return {
            node_id: stream.registration.metadata_versions
            for node_id, stream in self._streams.items()
            if (node := image.node(node_id)) is not None and node.epoch == stream.node_epoch
        }

    async def register(
        self, registration: pb.Registration
    ) -> tuple[NodeSessionStream, pb.Registered]:
        """Register a node and open its session. Raises ServiceError."""
        if not self._controller.is_active:
            self._controller.note_waiting_node(registration.metadata_versions)
            raise self._controller.not_controller()
        known = self._controller.image.node(registration.node_id)
        if known is not None and _session(known) in self._ending:
            await self._fence(
                known.node_id, known.epoch, "an earlier attempt to fence it had an unknown outcome"
            )
        image = self._controller.image
        commands = decide_registration(
            image,
            registration,
            predecessor_is_dead=self._predecessor_is_dead(registration),
            session_timeout_ms=self._timeout_ms(registration),
            accepted=[
                *self._registering,
                *(stream.registration for stream in self._streams.values()),
            ],
        )
        if commands:
            self._registering.append(registration)
            try:
                await self._controller.commit(commands)
            except ServiceError:
                if self._controller.image.metadata_version == image.metadata_version:
                    raise
                # A raise of the metadata version overtook the registration, so decide again.
                return await self.register(registration)
            finally:
                self._registering.remove(registration)
        else:
            await self._controller.read_barrier()
        node = self._controller.image.node(registration.node_id)
        if node is None or node.incarnation_id != registration.incarnation_id:
            raise ServiceError(Reason.STALE_NODE_EPOCH, "another incarnation has registered")
        timeout_ms = node.session_timeout_ms
        self.sessions.open(node.node_id, node.epoch, timeout_ms, self._clock.monotonic_ms())
        stream = NodeSessionStream(registration, node.epoch)
        replaced = self._streams.get(node.node_id)
        self._streams[node.node_id] = stream
        if replaced is not None:
            replaced.end(
                ServiceError(Reason.STALE_NODE_EPOCH, "the node opened another session stream")
            )
        _log.info(
            "node registered",
            registered_node_id=node.node_id,
            node_epoch=node.epoch,
            roles=sorted(node.roles),
            address=node.address,
        )
        return stream, pb.Registered(
            node_epoch=node.epoch,
            session_timeout_ms=timeout_ms,
            heartbeat_interval_ms=min(self._config.heartbeat_interval_ms, timeout_ms // 3),
            version=self._controller.image.version,
            controller_epoch=self._controller.image.controller_epoch,
        )

    async def heartbeat(
        self, stream: NodeSessionStream, heartbeat: pb.NodeHeartbeat
    ) -> pb.NodeHeartbeatAck:
        """Renew a session. The response follows a round trip to the quorum. Raises ServiceError."""
        received_ms = self._clock.monotonic_ms()
        node = self._registered(stream)
        if heartbeat.node_epoch != stream.node_epoch:
            raise ServiceError(Reason.STALE_NODE_EPOCH, "the heartbeat has a different node epoch")
        self.sessions.renew(node.node_id, node.epoch, received_ms)
        if heartbeat.disk_refuses:
            self.refusing_disks[node.node_id] = node.epoch
        else:
            self.refusing_disks.pop(node.node_id, None)
        if heartbeat.HasField("archive_usable"):
            self.archive_usable[node.node_id] = heartbeat.archive_usable
        else:
            self.archive_usable.pop(node.node_id, None)
        if heartbeat.HasField("clock"):
            await self._timekeeper.note(node.node_id, heartbeat.clock)
            node = self._registered(stream)
        commands = decide_listeners(self._controller.image, stream.registration)
        commands += decide_log_topics(self._controller.image, stream.registration)
        commands += decide_heartbeat(node, heartbeat)
        if commands:
            await self._controller.commit(commands)
        else:
            await self._barrier()
        node = self._registered(stream)
        image = self._controller.image
        idle = may_stop(image, node)
        stream.note_idle(image.version, node_version=heartbeat.version, idle=idle)
        return pb.NodeHeartbeatAck(
            sequence=heartbeat.sequence,
            may_stop=stream.may_stop,
            version=image.version,
            controller_epoch=image.controller_epoch,
            clock=self._timekeeper.reading(heartbeat.clock),
        )

    def closed(self, stream: NodeSessionStream, *, by_node: bool) -> None:
        """Handle a closed stream. ``by_node`` is False if this controller closed it."""
        if self._streams.get(stream.node_id) is stream:
            del self._streams[stream.node_id]
        elif self._streams.get(stream.node_id) is not None:
            return
        if by_node and self._controller.is_active:
            self._suspect(stream.node_id, stream.node_epoch, stopped=stream.may_stop)

    async def fence_expired(self) -> None:
        """Fence the nodes that sent no heartbeat within their session timeout."""
        self._watch_all_live()
        for node_id, node_epoch in self.sessions.expired(self._clock.monotonic_ms()):
            # Fencing the nodes before took a round trip to the quorum; a heartbeat may have
            # arrived.
            if (node_id, node_epoch) not in self.sessions.expired(self._clock.monotonic_ms()):
                continue
            await self._fence(node_id, node_epoch, "no heartbeat within its session timeout")

    def allow_for_pause(self, late_ms: int) -> None:
        """Extend all deadlines after this process woke up ``late_ms`` later than planned, because
        the heartbeats that arrived during the pause are still unread."""
        if late_ms >= _PAUSE_MS_MIN:
            _log.warning("controller was paused", late_ms=late_ms)
            self.sessions.postpone(late_ms)

    async def expire_request_sessions(self) -> None:
        """Expire the request sessions that have been idle for too long."""
        image = self._controller.image
        idle = self._idle.idle(image.sessions, self._clock.monotonic_ms())
        commands = expire_sessions(image, idle)
        if commands:
            await self._controller.commit(commands)

    def _watch_all_live(self) -> None:
        # A heartbeat can unfence a node while its session is being ended. The node then needs a
        # session here, or it could not be fenced if it never comes back.
        now_ms = self._clock.monotonic_ms()
        for node in self._controller.image.nodes.values():
            if not node.fenced:
                self.sessions.ensure(node.node_id, node.epoch, node.session_timeout_ms, now_ms)

    def _registered(self, stream: NodeSessionStream) -> NodeState:
        node = self._controller.image.node(stream.node_id)
        if node is None or node.epoch != stream.node_epoch:
            raise ServiceError(Reason.STALE_NODE_EPOCH, "the node's session ended or was replaced")
        if stream.ended.done():
            # A change of the controller ends only the stream, and the node keeps its session.
            raise stream.ended.result()
        if _session(node) in self._ending:
            raise ServiceError(Reason.STALE_NODE_EPOCH, "the node's session is being ended")
        return node

    def _timeout_ms(self, registration: pb.Registration) -> int:
        wanted = registration.session_timeout_ms or self._config.session_timeout_ms
        return min(
            max(wanted, self._config.session_timeout_min_ms), self._config.session_timeout_max_ms
        )

    def _predecessor_is_dead(self, registration: pb.Registration) -> bool:
        # The previous process counts as dead only with proof. Either this very process has taken
        # over the node's folder, or the old stream is gone and the new process holds an exclusive
        # resource: the locked log directory or, for nodes without one, the listening port. For
        # nodes with a log directory, the port proves nothing. Containers that share an advertised
        # name would replace each other whenever a controller failover breaks the streams, and a
        # node with a different directory loses its partitions.
        known = self._controller.image.node(registration.node_id)
        if known is None or registration.node_id in self._streams:
            return False
        if registration.incarnation_id == self._identity.incarnation_id:
            return True
        if known.directory_id or registration.directory_id:
            return known.directory_id == registration.directory_id
        return (known.host, known.port) == (registration.host, registration.port)

    async def _barrier(self) -> int:
        # Heartbeats share a barrier until it starts. It starts after a short delay that lets the
        # heartbeats of other nodes arrive.
        if self._gathered is None:
            self._gathered = asyncio.get_running_loop().create_task(self._gathered_barrier())
            self._tasks.add(self._gathered)
            self._gathered.add_done_callback(self._tasks.discard)
            # Retrieves the exception in case all waiting calls are gone when the round fails.
            self._gathered.add_done_callback(lambda task: task.cancelled() or task.exception())
        return await shield(self._gathered)

    async def _gathered_barrier(self) -> int:
        await asyncio.sleep(self._config.heartbeat_gather_ms / 1000)
        self._gathered = None
        return await self._controller.read_barrier()

    def _activity_changed(self, active: bool) -> None:
        self._idle.clear()
        self._ending.clear()
        self.refusing_disks.clear()
        self.archive_usable.clear()
        if not active:
            self.sessions.clear()
            self._end_streams(self._controller.not_controller())
            return
        live = [
            (node.node_id, node.epoch, node.session_timeout_ms)
            for node in self._controller.image.nodes.values()
            if not node.fenced
        ]
        now_ms = self._clock.monotonic_ms()
        self.sessions.restart(live, now_ms)
        self._spawn(self._suspect_absent(self._controller.image.controller_epoch))

    async def _suspect_absent(self, controller_epoch: int) -> None:
        """Suspect the nodes that do not connect to this new controller. A node that died together
        with the former controller, perhaps on the same machine, has no stream here that could
        break. It is still fenced early only if it refuses connections and few others are suspected
        (invariant 38, early fencing)."""
        await asyncio.sleep(self._config.reconnect_grace_ms / 1000)
        if not self._controller.is_active:
            return
        if self._controller.image.controller_epoch != controller_epoch:
            return
        for node_id, node_epoch in self.sessions.nodes():
            if node_id not in self._streams:
                self._suspect(node_id, node_epoch)

    def _suspect(self, node_id: int, node_epoch: int, *, stopped: bool = False) -> None:
        self.sessions.suspect(node_id, node_epoch)
        self._spawn(self._confirm_suspicion(node_id, node_epoch, stopped=stopped))

    def _end_streams(self, error: ServiceError) -> None:
        for stream in tuple(self._streams.values()):
            stream.end(error)
        self._streams.clear()

    async def _watch_sessions(self) -> None:
        while True:
            deadline_ms = self.sessions.next_deadline_ms()
            now_ms = self._clock.monotonic_ms()
            wait_ms = _WATCH_MS_MAX if deadline_ms is None else deadline_ms - now_ms
            wait_ms = min(max(wait_ms, _WATCH_MS_MIN), _WATCH_MS_MAX)
            await asyncio.sleep(wait_ms / 1000)
            self.allow_for_pause(self._clock.monotonic_ms() - now_ms - wait_ms)
            if not self._controller.is_active:
                continue
            try:
                await self.fence_expired()
                if self._clock.monotonic_ms() - self._idle_checked_ms >= _IDLE_CHECK_MS:
                    self._idle_checked_ms = self._clock.monotonic_ms()
                    await self.expire_request_sessions()
            except ServiceError as error:  # retried in the next round
                _log.info("fencing nodes with expired sessions failed, retrying", reason=str(error))

    async def _confirm_suspicion(self, node_id: int, node_epoch: int, *, stopped: bool) -> None:
        while self._controller.is_active and self.sessions.is_suspected(node_id, node_epoch):
            node = self._controller.image.node(node_id)
            if node is None or node.epoch != node_epoch or node.fenced:
                return
            try:
                if stopped and may_stop(self._controller.image, node):
                    await self._fence(node_id, node_epoch, _STOPPED)
                    return
                refused = await self._probe.is_refused(
                    node.host, node.port, self._config.probe_timeout_ms
                )
                if refused and self.sessions.may_fence_early(node_id, node_epoch):
                    await self._fence(node_id, node_epoch, "it refuses connections")
                    return
            except ServiceError as error:
                _log.info("fencing an unreachable node failed, retrying", reason=str(error))
            await asyncio.sleep(self._config.probe_interval_ms / 1000)

    async def _fence(self, node_id: int, node_epoch: int, why: str) -> None:
        node = self._controller.image.node(node_id)
        if node is not None and node.epoch == node_epoch and not node.fenced:
            self._ending.add(_session(node))
            try:
                await self._controller.commit([fence(node)])
            except ServiceError as error:
                if error.reason != Reason.VERSION_CONFLICT:
                    raise
                # An earlier attempt was committed after all, and the node may have registered
                # again.
                self._ending.discard(_session(node))
                return
            self._metrics.nodes_fenced.inc()
            facts = {"fenced_node_id": node_id, "node_epoch": node_epoch, "reason": why}
            if why == _STOPPED:
                _log.info("node stopped", **facts)
            else:
                _log.warning("node fenced", **facts)
        self._ending = {entry for entry in self._ending if entry[:2] != (node_id, node_epoch)}
        self.sessions.end(node_id, node_epoch)
        if self.refusing_disks.get(node_id) == node_epoch:
            del self.refusing_disks[node_id]
        self.archive_usable.pop(node_id, None)
        stream = self._streams.get(node_id)
        if stream is not None and stream.node_epoch == node_epoch:
            stream.end(ServiceError(Reason.STALE_NODE_EPOCH, f"the session ended: {why}"))
            del self._streams[node_id]

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
