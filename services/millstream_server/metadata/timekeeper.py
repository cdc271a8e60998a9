"""Collects the nodes' clocks on the active controller, and stores the cluster's time."""

import asyncio

import structlog

from millstream_metadata.clock.decisions import ClockEvidence, observe, steady_now_ms
from millstream_metadata.clock.state import ClockState
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.clock_pb2 import ClockReading, ClockReport
from millstream_protocol.v1.metadata_command_pb2 import MetadataCommand
from millstream_server.cluster.clock.cluster_clock import DELAY_MS_MAX
from millstream_server.cluster.clock.health import clock_findings
from millstream_server.cluster.health_rules import Severity
from millstream_server.metadata.controller import Controller
from millstream_server.runtime.system.interfaces import MachineClock

_log = structlog.get_logger()
# Running nodes find a new controller within this time.
_RECONNECT_MS = 2_000
_POLL_S = 0.05


class Timekeeper:
    """Heartbeats drive it, so it needs no task."""

    def __init__(self, controller: Controller, node_id: int, clock: MachineClock) -> None:
        self._controller = controller
        self._node_id = node_id
        self._clock = clock
        # The wall clock of each running node, minus this machine's elapsed time.
        self._wall_bases_ms: dict[int, int] = {}
        # For the first stored time: how far each broker's clock is ahead by its own check.
        self._brokers_ahead_ms: dict[int, int] = {}
        self._storing = asyncio.Lock()
        self._elected_ms = 0
        controller.on_activity(self._activity_changed)

    def _activity_changed(self, is_active: bool) -> None:
        self._wall_bases_ms.clear()
        self._brokers_ahead_ms.clear()
        self._elected_ms = self._clock.monotonic_ms()

    async def note(self, node_id: int, report: ClockReport) -> None:
        """Take note of a node's clocks, and store the time if necessary. Raises ServiceError if
        the node cannot get a reading."""
        if not report.HasField("steady_ms"):
            await self._await_running_nodes(node_id, report)
        elif self._storing.locked():
            return  # A running node keeps the time itself, so its heartbeat need not wait.
        async with self._storing:
            stored = self._controller.image.clock
            self._remember(node_id, report)
            if not stored.has_time and self._controller.image.topics and not self._brokers_ahead_ms:
                return  # Only a broker knows when the existing records were stored.
            state = observe(stored, self._evidence(node_id, report))
            if state is None:
                return
            try:
                await self._controller.commit([MetadataCommand(set_clock=state.record())])
            except ServiceError as error:
                if not report.HasField("steady_ms"):
                    raise
                _log.info("storing the time failed, retrying", reason=str(error))
            else:
                _log_new_findings(stored, state)

    def reading(self, report: ClockReport) -> ClockReading | None:
        """Return the response to a report, or None if this controller has not stored the time."""
        steady_ms = self._steady_ms()
        if steady_ms is None:
            return None
        return ClockReading(steady_ms=steady_ms, reported_elapsed_ms=report.elapsed_ms)

    def _steady_ms(self) -> int | None:
        clock = self._clock
        return steady_now_ms(self._controller.image.clock, clock.boot_id, clock.elapsed_ms())

    def _remember(self, node_id: int, report: ClockReport) -> None:
        """A delayed report is ignored, because it would look like a clock that is behind."""
        steady_ms = self._steady_ms()
        if report.HasField("steady_ms"):
            is_timely = steady_ms is None or abs(steady_ms - report.steady_ms) <= DELAY_MS_MAX
        else:
            self._wall_bases_ms.pop(node_id, None)
            is_timely = not self._controller.image.clock.has_time
        if is_timely:
            self._wall_bases_ms[node_id] = report.wall_ms - self._clock.elapsed_ms()
        node = self._controller.image.nodes.get(node_id)
        if node is not None and "broker" in node.roles:
            self._brokers_ahead_ms[node_id] = report.ahead_ms

    async def _await_running_nodes(self, node_id: int, report: ClockReport) -> None:
        """To a new controller, a failover looks like a restart of the whole cluster until a running
        node has reported. Wait for such a node before storing a gap."""
        while self._clock.monotonic_ms() < self._elected_ms + _RECONNECT_MS:
            image = self._controller.image
            if all(node.fenced or node.node_id == node_id for node in image.nodes.values()):
                return
            state = observe(image.clock, self._evidence(node_id, report))
            if state is None or state.offset_ms == image.clock.offset_ms:
                return
            await asyncio.sleep(_POLL_S)

    def _evidence(self, sender_id: int, report: ClockReport) -> ClockEvidence:
        nodes = self._controller.image.nodes
        elapsed_ms = self._clock.elapsed_ms()
        running_ids = {node.node_id for node in nodes.values() if not node.fenced} | {sender_id}
        walls_ms = {
            node_id: base_ms + elapsed_ms
            for node_id, base_ms in self._wall_bases_ms.items()
            if node_id in running_ids
        }
        is_restart = not walls_ms and not report.HasField("steady_ms")
        if is_restart:
            walls_ms[sender_id] = report.wall_ms
        walls_ms[self._node_id] = self._clock.wall_ms()
        return ClockEvidence(
            boot_id=self._clock.boot_id,
            elapsed_ms=elapsed_ms,
            sender_steady_ms=report.steady_ms if report.HasField("steady_ms") else None,
            walls_ms=walls_ms,
            silent_count=0 if is_restart else len(running_ids - walls_ms.keys()),
            is_restart=is_restart,
            is_single_node=nodes.keys() == {self._node_id},
            verified_wall_ms=self._verified_wall_ms(elapsed_ms),
        )

    def _verified_wall_ms(self, elapsed_ms: int) -> int | None:
        """Return the latest time that a broker can verify, or None if a broker trusts its clock."""
        if self._controller.image.clock.has_time or not all(self._brokers_ahead_ms.values()):
            return None
        verified_ms = (
            self._wall_bases_ms[node_id] + elapsed_ms - ahead_ms
            for node_id, ahead_ms in self._brokers_ahead_ms.items()
        )
        return max(verified_ms, default=None)


def _log_new_findings(before: ClockState, after: ClockState) -> None:
    known = list(clock_findings(before, before.wall_ms))
    for finding in clock_findings(after, after.wall_ms):
        if finding not in known:
            log = _log.info if finding.severity is Severity.OK else _log.warning
            log("a clock has changed", finding=finding.text)
