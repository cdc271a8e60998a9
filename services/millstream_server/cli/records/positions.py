"""Parses partition lists and start positions, as for ``-o`` of kcat and rpk."""

from dataclasses import dataclass
from typing import Literal

from millstream.shared.units.times import parse_timestamp_ms, require_zone

# A topic name and a partition number.
PartitionId = tuple[str, int]
Kind = Literal["start", "end", "offset", "after_start", "before_end", "time", "stored"]

_NAMES: dict[str, Kind] = {
    "start": "start",
    "beginning": "start",
    "earliest": "start",
    "end": "end",
    "latest": "end",
    "stored": "stored",
}


@dataclass(frozen=True)
class StartPosition:
    """Where to start in every partition."""

    kind: Kind
    # Depends on the kind: an offset, a number of records, or milliseconds since 1970.
    number: int = 0

    def resolve(self, beginning: int, end: int, at_time: int | None) -> int:
        """Return the offset in a partition with this log start offset and high watermark.

        ``at_time`` is the first offset at or after the requested time, or None if there is no such
        record. Raises ValueError for the kind "stored", which needs the group's committed offset.
        """
        if self.kind == "start":
            return beginning
        if self.kind == "end":
            return end
        if self.kind == "offset":
            return self.number
        if self.kind == "after_start":
            return min(beginning + self.number, end)
        if self.kind == "before_end":
            return max(end - self.number, beginning)
        if self.kind == "time":
            return end if at_time is None else at_time
        raise ValueError("the position 'stored' requires a consumer group")


def parse_start(text: str, now_ms: int, *, needs_zone: bool = False) -> StartPosition:
    """Parse ``start``, ``end``, ``stored``, ``42``, ``+10``, ``-10`` or ``@time``. Raises
    ValueError."""
    stripped = text.strip()
    if stripped.lower() in _NAMES:
        return StartPosition(_NAMES[stripped.lower()])
    if stripped.startswith(("@", "s@")):  # kcat writes "s@"
        time_text = stripped.partition("@")[2]
        if needs_zone:
            require_zone(time_text, now_ms)
        return StartPosition("time", parse_timestamp_ms(time_text, now_ms))
    sign, digits = stripped[:1], stripped.lstrip("+-")
    if digits.isdigit() and len(stripped) - len(digits) <= 1:
        if sign == "+":
            return StartPosition("after_start", int(digits))
        if sign == "-":
            return StartPosition("before_end", int(digits))
        return StartPosition("offset", int(digits))
    raise ValueError(
        f"{text!r} is not a position: write start, end, an offset, "
        "+N after the start, -N before the end, or @time such as '@yesterday 14:00'"
    )


def parse_partitions(text: str) -> list[int]:
    """Parse ``0,2,5-7`` to ascending partition numbers. Raises ValueError."""
    found: set[int] = set()
    for part in text.split(","):
        low, dash, high = part.strip().partition("-")
        if not low.isdigit() or (dash and not high.isdigit()):
            raise ValueError(f"{text!r} is not a list of partitions: write for example 0,2,5-7")
        found.update(range(int(low), int(high if dash else low) + 1))
    return sorted(found)
