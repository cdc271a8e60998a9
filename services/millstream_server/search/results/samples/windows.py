"""The time windows of a range aggregation. No I/O."""

from math import gcd
from typing import NamedTuple

from millstream_server.logs.fields.times.fine_time import NANOS_PER_MS

#: The index of a window, and the index after a later one. Windows may overlap, so lines are kept
#: once for the span of all windows that contain them.
Span = tuple[int, int]


class SampleWindows(NamedTuple):
    """Windows at regular steps. Each excludes its start and includes its end."""

    first_end_ns: int
    step_ns: int
    steps: int
    range_ns: int

    @property
    def times_ms(self) -> range:
        """The timestamps that a line in any window can have."""
        first_ns = self.first_end_ns - self.range_ns + 1
        last_ns = self.first_end_ns + (self.steps - 1) * self.step_ns
        return range(first_ns // NANOS_PER_MS, last_ns // NANOS_PER_MS + 1)

    @property
    def bucket_ms(self) -> int | None:
        """The longest interval that divides the distances between all starts and ends, or None if
        it is not a whole number of milliseconds."""
        bucket_ns = gcd(self.range_ns, self.step_ns if self.steps > 1 else 0)
        return None if bucket_ns % NANOS_PER_MS else bucket_ns // NANOS_PER_MS

    def span_at(self, time_ns: int) -> Span | None:
        """Return the windows that contain a time, if any do."""
        first = max(0, -((self.first_end_ns - time_ns) // self.step_ns))
        stop = min(self.steps, -((self.first_end_ns - self.range_ns - time_ns) // self.step_ns))
        return (first, stop) if first < stop else None

    def may_divide(self, time_ms: int) -> bool:
        """False if all lines with this timestamp are in the same windows."""
        distance_ns = self.first_end_ns - time_ms * NANOS_PER_MS
        return (
            distance_ns % self.step_ns < NANOS_PER_MS
            or (distance_ns - self.range_ns) % self.step_ns < NANOS_PER_MS
        )
