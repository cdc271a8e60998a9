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

from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import pairwise
from statistics import median_high, median_low

from msgspec import Struct
from msgspec.structs import replace

from millstream_metadata.clock.state import ClockState
from millstream_metadata.clock.timeline import (
    CHECKPOINT_MS,
    TOLERANCE_MS,
    ClockJump,
    Timeline,
    unexplained_ms,
    went_back,
)

#: The sum of the unverifiable gaps that count as real. It covers a long weekend.
ALLOWANCE_MS = 4 * 24 * 3_600_000
# A day of verified time restores the whole allowance, so a machine may be off every night.
_RESTORED_PER_MS = 4
#: A gap of a running node counts only after this time, in which a faulty clock may still return.
RUNNING_PROBATION_MS = 600_000
#: After a restart, the other nodes have this long to contradict the first node.
RESTART_PROBATION_MS = 30_000
#: Older jumps are merged, which forgets the period between them. The number is arbitrary.
JUMPS_MAX = 256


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
    #: The latest time that any broker can verify, if all of them distrust their own clocks. It
    #: limits the first stored time.
    verified_wall_ms: int | None = None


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
    elif stored.has_time:
        steady_ms = max(stored.steady_ms, evidence.sender_steady_ms or 0)
    elif evidence.silent_count:
        return None
    else:
        steady_ms = median_low(evidence.walls_ms.values())  # An early clock deletes nothing.
        if evidence.verified_wall_ms is not None:
            steady_ms = min(steady_ms, evidence.verified_wall_ms)
            evidence = replace(evidence, is_restart=True)  # The gap may be the upgrade's downtime.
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


def next_to_accept(state: ClockState) -> tuple[ClockJump, ...]:
    """Return the jumps up to the end of the oldest unexplained event. A correction and a downtime
    need different decisions, so the operator accepts one event at a time. An event includes the
    small steps of the same kind that follow it, and the jumps that undo most of it."""
    jumps = state.jumps
    unexplained = [(index, jump) for index, jump in enumerate(jumps) if jump.is_unexplained]
    event_ms = 0
    total_ms = unexplained_ms(jumps)
    for (_, previous), (index, jump) in pairwise(unexplained):
        event_ms += previous.skipped_ms
        is_undone = not event_ms or total_ms / event_ms <= 0.5
        is_alike = jump.is_downtime == previous.is_downtime and abs(jump.skipped_ms) <= ALLOWANCE_MS
        if not (is_undone or is_alike):
            return jumps[:index]
    return jumps


def accept(stored: ClockState, *, keep_ages: bool) -> ClockState:
    """Return the state after an operator has accepted the jumps of ``next_to_accept``. With
    ``keep_ages``, they have corrected the clock, and no time has passed during them."""
    accepted = next_to_accept(stored)
    later = stored.jumps[len(accepted) :]
    real_ms = 0 if keep_ages else max(0, unexplained_ms(accepted))
    return replace(
        stored,
        revision=stored.revision + 1,
        jumps=(*_explained(accepted, real_ms), *later),
        unverified_ms=0,
        probation_end_ms=stored.probation_end_ms if later else 0,
    )


def inherited_jumps(backup: Timeline, restore_ms: int) -> tuple[ClockJump, ...]:
    """Return the jumps with which a restored cluster dates the records of a backup."""
    jumps = tuple(_explained(backup.jumps, real_ms=0))
    if went_back(backup.wall_ms, restore_ms):
        return *jumps, ClockJump(backup.wall_ms, restore_ms, restore_ms - backup.wall_ms)
    return jumps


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
    return min(max(0, median_low(steps_ms)), median_high(steps_ms))


def _jump(state: ClockState, step_ms: int, evidence: ClockEvidence) -> ClockState:
    jump = ClockJump(
        from_ms=state.wall_ms,
        to_ms=state.wall_ms + step_ms,
        skipped_ms=step_ms,
        is_unexplained=True,
        may_be_real=evidence.is_restart or evidence.is_single_node,
        is_downtime=evidence.is_restart,
    )
    state = replace(
        state,
        offset_ms=state.offset_ms + step_ms,
        jumps=_limited((*state.jumps, jump)),
        probation_end_ms=0,
    )
    plausible = state.jumps[first_plausible(state) :]
    if not plausible:
        return state
    has_returned = unexplained_ms(plausible) <= TOLERANCE_MS
    if has_returned or (evidence.is_restart and evidence.is_single_node):
        return _count_as_real(state)
    probation_ms = RESTART_PROBATION_MS if evidence.is_restart else RUNNING_PROBATION_MS
    return replace(state, probation_end_ms=state.steady_ms + probation_ms)


def first_plausible(state: ClockState) -> int:
    """Return the index from which the jumps need no operator, because they cancel out or leave a
    gap that may be real. A boot in 1970 and its correction, for example, leave the downtime."""
    jumps = state.jumps
    gap_ms = unexplained_ms(jumps)
    for index, jump in enumerate(jumps):
        if not jump.is_unexplained:
            continue
        is_corrected_in_gap = jumps[-1].may_be_real and gap_ms < abs(jump.skipped_ms)
        is_plausible = gap_ms <= TOLERANCE_MS or jump.may_be_real or is_corrected_in_gap
        if is_plausible and _fits_allowance(state, gap_ms):
            return index
        gap_ms -= jump.skipped_ms
    return len(jumps)


def _fits_allowance(state: ClockState, gap_ms: int) -> bool:
    return -TOLERANCE_MS <= gap_ms <= ALLOWANCE_MS - state.unverified_ms


def _count_as_real(state: ClockState) -> ClockState:
    first = first_plausible(state)
    real_ms = max(0, unexplained_ms(state.jumps[first:]))
    return replace(
        state,
        jumps=(*state.jumps[:first], *_explained(state.jumps[first:], real_ms)),
        unverified_ms=state.unverified_ms + real_ms,
        probation_end_ms=0,
    )


def _explained(jumps: Sequence[ClockJump], real_ms: int) -> Iterator[ClockJump]:
    """Distribute the time that has really passed over the unexplained jumps, and omit those that
    it fills. A jump back receives all of the remainder, so that later records do not age, unless
    the nodes were running during it and a downtime explains the time better."""
    has_downtime = any(jump.is_downtime for jump in jumps)
    for jump in jumps:
        share_ms = 0
        if jump.is_unexplained and jump.skipped_ms > 0:
            share_ms = min(jump.skipped_ms, real_ms)
        elif jump.is_unexplained and (jump.is_downtime or not has_downtime):
            share_ms = real_ms
        real_ms -= share_ms
        if jump.skipped_ms != share_ms:
            yield ClockJump(jump.from_ms, jump.to_ms, jump.skipped_ms - share_ms)


def _limited(jumps: tuple[ClockJump, ...]) -> tuple[ClockJump, ...]:
    """If there are too many jumps, add an old one to its successor. The totals stay the same."""
    if len(jumps) > JUMPS_MAX:
        for index, (first, second) in enumerate(pairwise(jumps)):
            if first.is_unexplained == second.is_unexplained:
                merged = replace(
                    second,
                    from_ms=second.from_ms - first.skipped_ms,
                    skipped_ms=first.skipped_ms + second.skipped_ms,
                )
                return *jumps[:index], merged, *jumps[index + 2 :]
    return jumps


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
