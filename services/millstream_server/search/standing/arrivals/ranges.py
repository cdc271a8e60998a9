"""Selects lines by when they arrived, and by how late they were.

The *arrival* of a line is the append time of its batch. It is stored with the line, so every broker
finds the same value, also after a failover. The *lag* of a line is its arrival minus its timestamp.
A line is *timely* if its lag is at most a minute in either direction.

The span of a trace has its start as its timestamp, but is sent at its end. For standing queries,
that end therefore replaces the timestamp.
"""

from msgspec import Struct
from msgspec.structs import asdict

from millstream_protocol.v1 import standing_scan_pb2 as pb

#: A line that arrives this long after its timestamp still counts.
LATE_MS = 60_000
#: Later than any time, and longer than any lag.
FAR_MS = 1 << 61


class ArrivalRange(Struct, frozen=True, kw_only=True):
    """The lines with some arrivals and lags. All bounds are inclusive. This class is a part of the
    format of ``__alert_state``."""

    first_arrival_ms: int
    last_arrival_ms: int
    lag_min_ms: int
    lag_max_ms: int

    @classmethod
    def of(cls, message: pb.ArrivalRange) -> "ArrivalRange":
        """Convert a message."""
        return cls(**{name: getattr(message, name) for name in cls.__struct_fields__})

    def message(self) -> pb.ArrivalRange:
        """Return the form that is sent."""
        return pb.ArrivalRange(**asdict(self))

    def has_lag(self, lag_ms: int) -> bool:
        """True if a lag is within the bounds."""
        return self.lag_min_ms <= lag_ms <= self.lag_max_ms

    def has(self, arrival_ms: int, lag_ms: int) -> bool:
        """True if a line is within the bounds."""
        return self.first_arrival_ms <= arrival_ms <= self.last_arrival_ms and self.has_lag(lag_ms)

    def joined(self, other: "ArrivalRange") -> "ArrivalRange":
        """Return the smallest range that includes both."""
        return ArrivalRange(
            first_arrival_ms=min(self.first_arrival_ms, other.first_arrival_ms),
            last_arrival_ms=max(self.last_arrival_ms, other.last_arrival_ms),
            lag_min_ms=min(self.lag_min_ms, other.lag_min_ms),
            lag_max_ms=max(self.lag_max_ms, other.lag_max_ms),
        )

    @property
    def times_ms(self) -> range:
        """The timestamps that the lines can have."""
        return range(
            self.first_arrival_ms - self.lag_max_ms, self.last_arrival_ms - self.lag_min_ms + 1
        )


#: The lines from the future. No old file has such lines, so they always count on arrival.
AHEAD = ArrivalRange(
    first_arrival_ms=0, last_arrival_ms=FAR_MS, lag_min_ms=-FAR_MS, lag_max_ms=-LATE_MS - 1
)


class LineSelection(Struct, frozen=True, kw_only=True):
    """The lines that a scan counts, and when. ``StandingCounts`` documents the fields."""

    wrong_clocks: tuple[ArrivalRange, ...] = ()
    only: ArrivalRange | None = None
    skipped: tuple[ArrivalRange, ...] = ()

    def message(self) -> pb.StandingCounts:
        """Return a request that has no queries yet."""
        return pb.StandingCounts(
            wrong_clocks=[each.message() for each in self.wrong_clocks],
            only=None if self.only is None else self.only.message(),
            skipped=[each.message() for each in self.skipped],
        )

    @property
    def shift_max_ms(self) -> int:
        """A counted line's timestamp is at most this much earlier than the time of its count."""
        if self.only is None or self.only not in self.wrong_clocks:
            return 0
        return self.only.lag_max_ms

    @property
    def lead_max_ms(self) -> int:
        """A line counts at most this long after its arrival. Only a backtest would count a line
        from the future later than that."""
        return LATE_MS if self.only is None else max(LATE_MS, -self.only.lag_min_ms)
