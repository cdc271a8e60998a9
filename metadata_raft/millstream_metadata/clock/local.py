"""Checks the wall clock of one node until the cluster stores its time (metadata version 16).

The node applies the rules for a single node, and keeps the result in memory. No other node knows
these jumps, so they cannot correct ages or due times. They only suspend deletion by age.
"""

from msgspec import Struct

from millstream_metadata.clock.decisions import ClockEvidence, observe
from millstream_metadata.clock.state import ClockState
from millstream_metadata.clock.timeline import TOLERANCE_MS, unexplained_ms

_THIS_PROCESS = "this process"


class LocalTime(Struct, frozen=True):
    """The history of a node's wall clock."""

    state: ClockState = ClockState()

    @classmethod
    def stopped_at(cls, wall_ms: int) -> "LocalTime":
        """Return the history of a node whose previous process was last active at this time."""
        return cls(ClockState(steady_ms=wall_ms, boot_id="the previous process"))

    def after(self, *, wall_ms: int, elapsed_ms: int) -> "LocalTime":
        """Return the history with another reading of both clocks."""
        evidence = ClockEvidence(
            boot_id=_THIS_PROCESS,
            elapsed_ms=elapsed_ms,
            sender_steady_ms=None,
            walls_ms={0: wall_ms},
            is_restart=self.state.boot_id != _THIS_PROCESS,
            is_single_node=True,
        )
        return LocalTime(observe(self.state, evidence) or self.state)

    def ahead_ms(self, *, wall_ms: int, elapsed_ms: int) -> int:
        """Return how far a reading is ahead of the time that counts as real, or 0. This includes a
        jump since the last call of ``after``."""
        state = self.state
        expected_ms = state.wall_ms + elapsed_ms - state.elapsed_ms - unexplained_ms(state.jumps)
        return wall_ms - expected_ms if wall_ms > expected_ms + TOLERANCE_MS else 0
