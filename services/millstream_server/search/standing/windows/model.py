"""Standing queries and their results."""

from collections.abc import Mapping
from typing import Literal, NamedTuple

from msgspec import Struct

#: The number of lines that each group remembers as samples.
SAMPLES_MAX = 3

#: Identifies a group. It is the same for all spellings of a value, and on every broker.
Key = tuple[str, ...]
GapKind = Literal[
    "loading",
    "behind",
    "unavailable",
    "transaction",
    "lost",
    "cut",
    "denied",
    "no_topic",
    "no_field",
    "invalid",
    "unobserved",
]


class StandingQuery(Struct, frozen=True, kw_only=True):
    """A count or a statistic over a sliding window."""

    topics: tuple[str, ...]
    query: str = ""
    #: The fields by which lines are grouped.
    fields: tuple[str, ...] = ()
    #: For example ``p95(duration_ms)``. Empty for the number of lines.
    statistic: str = ""
    #: Groups by pattern too. The last two labels are a signature, and the key ends with its id.
    by_signature: bool = False
    window_ms: int
    #: Windows end at multiples of this interval.
    step_ms: int
    #: The length of a second, coarse window, which shows the groups that existed earlier.
    lookback_ms: int = 0


class LineRef(NamedTuple):
    """The place of a line, and the time at which it counts. With a wrong clock, that time is its
    arrival instead of its timestamp. For a long span, it is its end."""

    time_ms: int
    topic: str
    topic_id: bytes
    partition: int
    offset: int


class TimeShifts(Struct, frozen=True, omit_defaults=True, gc=False):
    """Upper bounds on how far from their timestamps some lines count. A search selects lines by
    their timestamps, so it needs a longer period than a window to find the same lines."""

    #: For long spans, and for clocks that are behind.
    later_ms: int = 0
    #: For clocks that are ahead.
    earlier_ms: int = 0

    def joined(self, other: "TimeShifts") -> "TimeShifts":
        """Return the bounds for the lines of both."""
        if other.later_ms <= self.later_ms and other.earlier_ms <= self.earlier_ms:
            return self
        return TimeShifts(
            max(self.later_ms, other.later_ms), max(self.earlier_ms, other.earlier_ms)
        )


NO_SHIFTS = TimeShifts()


class WindowGroup(Struct, frozen=True, gc=False):
    """The lines of a window that have the same labels."""

    labels: tuple[str, ...]
    count: int
    #: The count or the statistic. None if no line has a value for the statistic.
    value: float | None
    first_ms: int
    last_ms: int
    shifts: TimeShifts = NO_SHIFTS
    #: ``value`` in plain decimal notation, if the double may lack some of its digits.
    exact_value: str = ""
    #: True if opposite infinities left no ``value``. Unlike a sum of nothing, that is not zero.
    is_nan: bool = False


class WindowGap(NamedTuple):
    """A reason why a window may lack lines."""

    kind: GapKind
    message: str


class QueryWindow(Struct, frozen=True):
    """The groups that have lines from ``start_ms`` to just before ``end_ms``."""

    start_ms: int
    end_ms: int
    groups: Mapping[Key, WindowGroup]
    #: At most one gap of each kind.
    gaps: tuple[WindowGap, ...] = ()
    #: True if an array has put some line of this or another window into several groups.
    has_overlaps: bool = False
    #: Why the values may be too low although there is no gap. Empty if there is no such reason.
    shortfall: str = ""

    @property
    def is_complete(self) -> bool:
        """True if the window has every line that was stored before its end."""
        return not self.gaps
