"""Times a retry whose due time is provisional, so that a step of the clock cannot shorten it."""

from msgspec import Struct

from millstream_metadata.clock.timeline import TOLERANCE_MS, Timeline
from millstream_protocol.v1 import queue_record_pb2 as pb


class ProvisionalDelay(Struct, frozen=True):
    """A delay that began while ``Timeline.is_provisional``. ``now_ms`` is always monotonic."""

    delay_ms: int
    #: The monotonic time at which this coordinator began or loaded the delay.
    known_since_ms: int
    #: The wall-clock time of its start. None: that time was estimated, so a jump may be missing.
    start_ms: int | None

    @classmethod
    def starting(cls, delay_ms: int, timeline: Timeline, now_ms: int) -> "ProvisionalDelay":
        """Return a delay that begins now."""
        return cls(delay_ms, now_ms, None if timeline.is_estimated else timeline.wall_ms)

    @classmethod
    def of(cls, value: pb.ProvisionalDelayValue, now_ms: int) -> "ProvisionalDelay":
        """Return a stored delay that is loaded at a monotonic time."""
        return cls(value.delay_ms, now_ms, value.start_ms if value.HasField("start_ms") else None)

    def value(self) -> pb.ProvisionalDelayValue:
        """Return the stored form."""
        return pb.ProvisionalDelayValue(delay_ms=self.delay_ms, start_ms=self.start_ms)

    def remaining_ms(self, timeline: Timeline, now_ms: int) -> int:
        """Return the delay less the time that has certainly passed."""
        passed_ms = now_ms - self.known_since_ms
        if self.start_ms is not None:
            passed_ms = max(passed_ms, timeline.age_ms(self.start_ms) - TOLERANCE_MS)
        return self.delay_ms - passed_ms
