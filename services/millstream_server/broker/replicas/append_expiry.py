"""Fails pending appends that have timed out, or whose leader has probably been replaced."""

import asyncio
from collections.abc import Callable
from typing import Protocol

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.state.appends import Outcome
from millstream_server.broker.state.partition import Partition
from millstream_server.cluster.metadata_plane import NodePlane
from millstream_server.runtime.system.interfaces import Clock


class AppendingReplica(Protocol):
    """The part of a replica that ``AppendExpiry`` uses."""

    state: Partition

    def deliver(self, outcomes: list[Outcome]) -> None:
        """Complete the appends whose outcome is known."""


class AppendExpiry:
    """Periodically checks the pending appends of all partitions.

    A leader that has lost contact with both the controller and its followers has probably been
    replaced. As long as its followers respond, it keeps working, even without the controller. If
    its high watermark also stalls, the pending appends fail, so that clients try another broker.
    """

    def __init__(
        self,
        cluster: NodePlane,
        clock: Clock,
        *,
        interval_ms: int,
        stall_ms: int,
        call_later: Callable[..., asyncio.TimerHandle],
    ) -> None:
        self._cluster = cluster
        self._clock = clock
        self._interval_s = interval_ms / 1000
        self._stall_ms = stall_ms
        self._call_later = call_later
        # For each replica with pending appends: its last high watermark, and the time since which
        # it has not changed.
        self._expecting: dict[AppendingReplica, tuple[int, int]] = {}
        # Replicas that stalled without a controller session, and their high watermark then.
        self.stalled: dict[AppendingReplica, int] = {}
        self._timer: asyncio.TimerHandle | None = None

    def expect(self, replica: AppendingReplica) -> None:
        """Start monitoring a replica that has a pending append."""
        if replica not in self._expecting:
            mark = replica.state.high_watermark
            self._expecting[replica] = (mark, self._clock.monotonic_ms())
        if self._timer is None:
            self._arm()

    def check(self, replica: AppendingReplica) -> None:
        """Raise ServiceError if the replica is stalled, because a new append could only wait."""
        if replica not in self.stalled:
            return
        if self._is_stalled(replica):
            raise ServiceError(Reason.NOT_LEADER, _WHY)
        del self.stalled[replica]

    def _is_stalled(self, replica: AppendingReplica) -> bool:
        still = replica.state.high_watermark == self.stalled[replica]
        return still and not self._cluster.in_session()

    def _arm(self) -> None:
        self._timer = self._call_later(self._interval_s, self._look)

    def _look(self) -> None:
        self._timer = None
        now_ms = self._clock.monotonic_ms()
        in_session = self._cluster.in_session()
        for replica, (mark, since_ms) in tuple(self._expecting.items()):
            state = replica.state
            if in_session and not state.waiting:
                self._expecting.pop(replica, None)
                continue
            replica.deliver(state.expire(now_ms))
            if state.high_watermark != mark or in_session:
                self._expecting[replica] = (state.high_watermark, now_ms)
            elif now_ms - since_ms >= self._stall_ms:
                self.stalled[replica] = mark
                replica.deliver(
                    state.fail_waiting(ServiceError(Reason.NOT_LEADER, _WHY, indeterminate=True))
                )
            if not state.waiting:
                self._expecting.pop(replica, None)
        self.stalled = {
            replica: mark for replica, mark in self.stalled.items() if self._is_stalled(replica)
        }
        if self._expecting:
            self._arm()

    def close(self) -> None:
        """Stop the timer."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None


_WHY = "this broker has lost contact with the controller and its followers, and may no longer lead"
