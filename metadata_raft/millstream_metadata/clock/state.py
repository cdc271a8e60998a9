"""The cluster's clock, as the metadata stores it."""

from collections.abc import Iterable, Mapping

from msgspec import Struct, field
from msgspec.structs import asdict

from millstream_metadata.clock.timeline import ClockJump
from millstream_protocol.v1 import clock_pb2 as pb


class ClockState(Struct, frozen=True):
    """``ClockRecord`` in ``clock.proto`` describes the fields."""

    revision: int = 0
    steady_ms: int = 0
    boot_id: str = ""
    elapsed_ms: int = 0
    offset_ms: int = 0
    unverified_ms: int = 0
    jumps: tuple[ClockJump, ...] = ()
    probation_end_ms: int = 0
    wrong_clocks_ms: Mapping[int, int] = field(default_factory=dict)

    @property
    def has_time(self) -> bool:
        """True once a controller has stored the time."""
        return bool(self.boot_id)

    @property
    def wall_ms(self) -> int:
        """The last stored wall-clock time."""
        return self.steady_ms + self.offset_ms

    def record(self) -> pb.ClockRecord:
        """Return the stored form."""
        return pb.ClockRecord(**{**asdict(self), "jumps": jump_records(self.jumps)})

    @classmethod
    def of(cls, record: pb.ClockRecord) -> "ClockState":
        """Return the state that a record stores."""
        return cls(
            revision=record.revision,
            steady_ms=record.steady_ms,
            boot_id=record.boot_id,
            elapsed_ms=record.elapsed_ms,
            offset_ms=record.offset_ms,
            unverified_ms=record.unverified_ms,
            jumps=jumps_of(record.jumps),
            probation_end_ms=record.probation_end_ms,
            wrong_clocks_ms=dict(record.wrong_clocks_ms),
        )


def jump_records(jumps: Iterable[ClockJump]) -> list[pb.ClockJumpRecord]:
    """Return the stored form of jumps."""
    return [pb.ClockJumpRecord(**asdict(jump)) for jump in jumps]


def jumps_of(records: Iterable[pb.ClockJumpRecord]) -> tuple[ClockJump, ...]:
    """Return the jumps that records store."""
    return tuple(
        ClockJump(
            jump.from_ms,
            jump.to_ms,
            jump.skipped_ms,
            jump.is_unexplained,
            jump.may_be_real,
            jump.is_downtime,
        )
        for jump in records
    )
