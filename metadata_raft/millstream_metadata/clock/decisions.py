"""Decides how much time has really passed. No other module does.

The *steady time* advances with the controller's monotonic clock. A new controller continues it from
a running node, or else from the last stored time. The cluster's wall-clock time is the steady time
plus an offset, and follows the clocks of the majority of the nodes. When those clocks step:

- A step within the tolerance is drift, and counts as real.
- A step while several nodes are running is refuted by their monotonic clocks. It stays unexplained
  until the clock returns or an operator accepts it.
- Nothing can verify a step while all nodes were stopped. The same holds for a single running node,
  because a paused virtual machine stops its monotonic clock too. Such a gap counts as real if it
  fits into an allowance of four days. A longer gap is unexplained as a whole.
"""

from collections.abc import Collection, Mapping

from msgspec import Struct
from msgspec.structs import replace

from millstream_metadata.clock.state import ClockState
from millstream_metadata.clock.timeline import (
    CHECKPOINT_MS,
    TOLERANCE_MS,
    UNRECORDED_MS,
    ClockJump,
    unexplained_ms,
)

#: The sum of the unverifiable gaps that count as real. It covers a long weekend.
ALLOWANCE_MS = 4 * 24 * 3_600_000
# A day of verified time restores the whole allowance, so a machine may be off every night.
_RESTORED_PER_MS = 4
#: A gap of a running node counts only after this time, in which a faulty clock may still return.
RUNNING_PROBATION_MS = 600_000
#: After a restart, the other nodes have this long to contradict the first node.
RESTART_PROBATION_MS = 30_000
#: Older jumps are merged, which only delays deletions. The number is arbitrary.
JUMPS_MAX = 64


class ClockEvidence(Struct, frozen=True, kw_only=True):
    """The controller's knowledge of the time, when it receives a heartbeat."""

    #: The controller's monotonic clock, and its reading.
    boot_id: str
    elapsed_ms: int
    #: The steady time of the heartbeat's sender. None: that node has just started.
    sender_steady_ms: int | None
    #: The current wall-clock time of each machine that has reported it, by node id.
    walls_ms: Mapping[int, int]
    #: The number of running nodes that have not reported. They count as seeing no step.
    silent_count: int = 0
    #: True if no node is known to have been running before.
    is_restart: bool = False
    is_single_node: bool = False


def steady_now_ms(state: ClockState, boot_id: str, elapsed_ms: int) -> int | None:
    """Return the steady time, or None unless it was last stored by this monotonic clock."""
    if state.boot_id != boot_id or elapsed_ms < state.elapsed_ms:
        return None
    return state.steady_ms + elapsed_ms - state.elapsed_ms


def observe(stored: ClockState, evidence: ClockEvidence) -> ClockState | None:
    """Return the state to store, or None if the stored state is still good."""
    own_steady_ms = steady_now_ms(stored, evidence.boot_id, evidence.elapsed_ms)
    if own_steady_ms is not None:
        steady_ms = own_steady_ms
    elif stored.revision:
        steady_ms = max(stored.steady_ms, evidence.sender_steady_ms or 0)
    else:
        steady_ms = min(evidence.walls_ms.values())  # An early clock deletes nothing.
    verified_ms = steady_ms - stored.steady_ms
    checkpoint = replace(
        stored,
        revision=stored.revision + 1,
        steady_ms=steady_ms,
        boot_id=evidence.boot_id,
        elapsed_ms=evidence.elapsed_ms,
        unverified_ms=max(0, stored.unverified_ms - verified_ms * _RESTORED_PER_MS),
    )
    state = _follow_majority(checkpoint, evidence)
    if state.probation_end_ms and state.steady_ms >= state.probation_end_ms:
        state = _count_as_real(state)
    state = _note_wrong_clocks(state, evidence.walls_ms)
    is_due = own_steady_ms is None or verified_ms >= CHECKPOINT_MS
    return state if is_due or state != checkpoint else None


def accept(stored: ClockState, *, keep_ages: bool) -> ClockState:
    """Return the state after an operator has confirmed that the clock is right. With ``keep_ages``,
    the jumps have corrected the clock, and no time has passed during them."""
    real_ms = 0 if keep_ages else max(0, unexplained_ms(stored.jumps))
    return replace(_explain(stored, real_ms), revision=stored.revision + 1, unverified_ms=0)


def _follow_majority(state: ClockState, evidence: ClockEvidence) -> ClockState:
    steps_ms = [wall_ms - state.wall_ms for wall_ms in evidence.walls_ms.values()]
    step_ms = _majority_step_ms(steps_ms + [0] * evidence.silent_count)
    # Drift is followed well before the nodes would distrust their own clocks.
    if abs(step_ms) <= TOLERANCE_MS // 2:
        return state
    if abs(step_ms) <= TOLERANCE_MS and _fits_allowance(state, step_ms):
        unverified_ms = state.unverified_ms + max(0, step_ms)
        return replace(state, steady_ms=state.steady_ms + step_ms, unverified_ms=unverified_ms)
    return _jump(state, step_ms, evidence)


def _majority_step_ms(steps_ms: Collection[int]) -> int:
    """Return the largest step that more than half of the clocks have taken."""
    ordered = sorted(steps_ms)
    lower_median = ordered[(len(ordered) - 1) // 2]
    upper_median = ordered[len(ordered) // 2]
    return min(max(0, lower_median), upper_median)


def _jump(state: ClockState, step_ms: int, evidence: ClockEvidence) -> ClockState:
    before_ms = unexplained_ms(state.jumps)
    total_ms = before_ms + step_ms
    jump = ClockJump(state.wall_ms, state.wall_ms + step_ms, step_ms, is_unexplained=True)
    state = replace(
        state,
        offset_ms=state.offset_ms + step_ms,
        jumps=_limited((*state.jumps, jump)),
        probation_end_ms=0,
    )
    if not _fits_allowance(state, total_ms):
        return state
    if total_ms <= TOLERANCE_MS or (evidence.is_restart and evidence.is_single_node):
        return _count_as_real(state)
    if evidence.is_restart:
        return replace(state, probation_end_ms=state.steady_ms + RESTART_PROBATION_MS)
    # After a start with a wrong clock, its correction leaves the downtime as a remainder.
    if evidence.is_single_node or total_ms < abs(before_ms):
        return replace(state, probation_end_ms=state.steady_ms + RUNNING_PROBATION_MS)
    return state


def _fits_allowance(state: ClockState, gap_ms: int) -> bool:
    return -TOLERANCE_MS <= gap_ms <= ALLOWANCE_MS - state.unverified_ms


def _count_as_real(state: ClockState) -> ClockState:
    real_ms = max(0, unexplained_ms(state.jumps))
    return replace(_explain(state, real_ms), unverified_ms=state.unverified_ms + real_ms)


def _explain(state: ClockState, real_ms: int) -> ClockState:
    """Distribute the time that has really passed over the unexplained jumps. A jump back receives
    all of the remainder, so that the records since then do not age."""
    jumps = []
    for jump in state.jumps:
        share_ms = 0
        if jump.is_unexplained:
            share_ms = min(jump.skipped_ms, real_ms) if jump.skipped_ms > 0 else real_ms
        real_ms -= share_ms
        if jump.skipped_ms != share_ms or not jump.is_unexplained:
            jumps.append(ClockJump(jump.from_ms, jump.to_ms, jump.skipped_ms - share_ms))
    return replace(state, jumps=tuple(jumps), probation_end_ms=0)


def _limited(jumps: tuple[ClockJump, ...]) -> tuple[ClockJump, ...]:
    """Merge the two oldest jumps if there are too many. The merged jump skips all the readings
    between them, which then count from the later jump."""
    if len(jumps) <= JUMPS_MAX:
        return jumps
    first, second, *others = jumps
    from_ms = min(first.from_ms, first.to_ms - TOLERANCE_MS - UNRECORDED_MS)
    skipped_ms = first.skipped_ms + second.skipped_ms
    return ClockJump(from_ms, second.to_ms, skipped_ms, first.is_unexplained), *others


def _note_wrong_clocks(state: ClockState, walls_ms: Mapping[int, int]) -> ClockState:
    """Small changes of a known error are ignored, so that they cause no writes."""
    wrong_clocks_ms = {}
    for node_id, wall_ms in walls_ms.items():
        error_ms = wall_ms - state.wall_ms
        known_ms = state.wrong_clocks_ms.get(node_id)
        if known_ms is not None and abs(error_ms - known_ms) <= TOLERANCE_MS // 2:
            wrong_clocks_ms[node_id] = known_ms
        elif abs(error_ms) > TOLERANCE_MS:
            wrong_clocks_ms[node_id] = error_ms
    return replace(state, wrong_clocks_ms=wrong_clocks_ms)
