"""Recognizes the senders of one topic whose clocks are behind.

Suppose that a host writes its local time, two hours behind UTC, without a zone. Its lines keep
arriving with a lag of two hours. The lag of a backlog shrinks instead, because hours of lines
arrive within seconds. A lag that recurs, within ten seconds, therefore shows a wrong clock. From
then on, the topic's lines with about that lag count when they arrive.
"""

from collections import deque
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from millstream_metadata.clock.state import ClockState
from millstream_metadata.clock.timeline import unexplained_ms
from millstream_protocol.v1.standing_scan_pb2 import UntimelyRun
from millstream_server.search.standing.arrivals.ranges import FAR_MS, LATE_MS, ArrivalRange

#: More runs than this within the same seconds come from a file with few lines, not from senders.
RUNS_MAX = 16
_DRIFT_MS = 10_000
# Three sightings must span this time. Two suffice if no other late lines accompanied them.
_SPAN_MS = 20_000
_LONE_SPAN_MS = 30_000
# The lines that arrive this soon after a round begins may be scanned in that round, before the
# clock is known. They form a backlog, together with the earlier lines.
_ROUND_MS = 2_000
_SIGHTINGS_MAX = 256
_CLOCKS_MAX = 16
# A clock without lines ends, because an import may happen to have the same lag.
_IDLE_MS = 2 * 3_600_000
# An ended clock is kept for the windows and baselines that are loaded after a failover.
_KEPT_MS = 8 * 86_400_000


class WrongClock(Struct, frozen=True):
    """This class is a part of the format of ``__alert_state``."""

    #: The lines that count when they arrive.
    lines: ArrivalRange
    #: The arrival of the latest of them. Without any, the time at which the cluster's clock jumped.
    seen_ms: int

    @property
    def is_seen(self) -> bool:
        """False while the lines are only expected."""
        return self.seen_ms != self.lines.first_arrival_ms


class _Sighting(NamedTuple):
    arrival_ms: int
    #: The smallest lag of a run. The others include the time for which the sender has buffered.
    lag_ms: int
    is_lone: bool


class WrongClocks:
    """The known clocks, the oldest first, and the evidence for further ones."""

    def __init__(self) -> None:
        self.known: list[WrongClock] = []
        self._sightings: deque[_Sighting] = deque(maxlen=_SIGHTINGS_MAX)

    def observe(self, run: UntimelyRun, now_ms: int) -> WrongClock | None:
        """Take a run of late lines, in any order. Return its clock if it has a wrong one."""
        lines = ArrivalRange.of(run.range)
        if run.run_count > RUNS_MAX or lines.lag_max_ms - lines.lag_min_ms > LATE_MS:
            return None
        for index, clock in enumerate(self.known):
            is_open = lines.last_arrival_ms <= clock.lines.last_arrival_ms
            if is_open and clock.lines.has_lag(lines.lag_min_ms):
                self.known[index] = replace(
                    clock, seen_ms=max(clock.seen_ms, lines.last_arrival_ms)
                )
                return self.known[index]
        sighting = _Sighting(lines.last_arrival_ms, lines.lag_min_ms, is_lone=run.run_count == 1)
        self._sightings.append(sighting)
        if not self._recurs(sighting):
            return None
        return self._add(sighting.lag_ms, now_ms + _ROUND_MS, seen_ms=sighting.arrival_ms)

    def follow_jump(self, cluster: ClockState) -> None:
        """If the cluster's clock has recently jumped ahead, expect senders whose clocks have not.
        Their first line then counts without further evidence."""
        lag_ms = unexplained_ms(cluster.jumps)
        if lag_ms <= LATE_MS:
            return
        jumped_ms = next(jump.to_ms for jump in reversed(cluster.jumps) if jump.is_unexplained)
        is_known = any(clock.lines.has(jumped_ms, lag_ms) for clock in self.known)
        if not is_known and cluster.wall_ms - jumped_ms <= _IDLE_MS:
            self._add(lag_ms, jumped_ms, seen_ms=jumped_ms)

    def age(self, now_ms: int) -> None:
        """End the clocks that have no more lines, and forget old ones."""
        self.known = [clock for clock in self.known if now_ms - clock.seen_ms < _KEPT_MS]
        for index, clock in enumerate(self.known):
            if clock.lines.last_arrival_ms == FAR_MS and now_ms - clock.seen_ms > _IDLE_MS:
                ended = replace(clock.lines, last_arrival_ms=now_ms)
                self.known[index] = replace(clock, lines=ended)
        while self._sightings and now_ms - self._sightings[0].arrival_ms > _IDLE_MS:
            self._sightings.popleft()

    def _add(self, lag_ms: int, first_arrival_ms: int, *, seen_ms: int) -> WrongClock:
        counted = ArrivalRange(
            first_arrival_ms=first_arrival_ms,
            last_arrival_ms=FAR_MS,
            lag_min_ms=max(LATE_MS + 1, lag_ms - LATE_MS // 2),
            lag_max_ms=lag_ms + LATE_MS,
        )
        clock = WrongClock(counted, seen_ms)
        if len(self.known) >= _CLOCKS_MAX:
            self.known.remove(min(self.known, key=lambda each: each.seen_ms))
        self.known.append(clock)
        return clock

    def _recurs(self, sighting: _Sighting) -> bool:
        alike = [
            each for each in self._sightings if abs(each.lag_ms - sighting.lag_ms) <= _DRIFT_MS
        ]
        arrivals_ms = {each.arrival_ms for each in alike}
        span_ms = max(arrivals_ms) - min(arrivals_ms)
        # Lines that are sent again have the same timestamps, so their lag grows with the span.
        lags_ms = [each.lag_ms for each in alike]
        if 2 * (max(lags_ms) - min(lags_ms)) > span_ms:
            return False
        if len(arrivals_ms) >= 3 and span_ms >= _SPAN_MS:
            return True
        return span_ms >= _LONE_SPAN_MS and all(each.is_lone for each in alike)
