"""Describes the jumps of the cluster's clock, and the nodes with wrong clocks. It is pure."""

from collections.abc import Iterator

from millstream.shared.units.formats import format_rough_duration, format_timestamp
from millstream_metadata.clock.decisions import first_plausible, next_to_accept
from millstream_metadata.clock.state import ClockState
from millstream_metadata.clock.timeline import unexplained_ms
from millstream_server.cluster.health_rules import Finding, FindingCode, Severity

# How long a jump is mentioned although it needs no action.
_MENTION_MS = 3_600_000


def describe_step(step_ms: int) -> str:
    """Return words such as ``2d ahead``."""
    return f"{format_rough_duration(abs(step_ms))} {'ahead' if step_ms > 0 else 'back'}"


def clock_findings(state: ClockState, wall_ms: int) -> Iterator[Finding]:
    """Yield the findings about clocks. ``wall_ms`` is the cluster's current time."""
    unexplained = [jump for jump in state.jumps if jump.is_unexplained]
    if unexplained:
        yield _unexplained_jump(state, unexplained[0].from_ms)
    elif state.jumps and wall_ms - state.jumps[-1].to_ms < _MENTION_MS:
        last = state.jumps[-1]
        text = (
            f"the clock was corrected from {format_timestamp(last.from_ms)} to "
            f"{format_timestamp(last.to_ms)}; retention ignores that jump"
        )
        yield Finding(FindingCode.CLOCK_CORRECTED, Severity.OK, text, advisory=True)
    for node_id, error_ms in sorted(state.wrong_clocks_ms.items()):
        text = (
            f"the clock of node {node_id} is {format_rough_duration(abs(error_ms))} "
            f"{'ahead of' if error_ms > 0 else 'behind'} the cluster's; correct it, because the "
            "node checks the expiry of credentials with its own clock"
        )
        yield Finding(
            FindingCode.NODE_CLOCK_WRONG, Severity.WARNING, text, (node_id,), advisory=True
        )


def _unexplained_jump(state: ClockState, since_ms: int) -> Finding:
    event = [each for each in next_to_accept(state) if each.is_unexplained]
    step_ms = unexplained_ms(event)
    jump = f"the clock has jumped {describe_step(step_ms)} since {format_timestamp(since_ms)}"
    if state.probation_end_ms and not unexplained_ms(state.jumps[: first_plausible(state)]):
        end = format_timestamp(state.probation_end_ms + state.offset_ms)
        text = f"{jump}, probably during a pause; retention counts that time from {end} on"
        return Finding(FindingCode.CLOCK_JUMPED, Severity.OK, text, advisory=True)
    command = "millstream cluster accept-clock"
    advice = f"if the jump has corrected the clock, run `{command} --keep-ages`"
    if step_ms > 0 and any(each.is_downtime for each in event):
        jump += ", across a downtime that the cluster cannot verify"
        advice = f"if the cluster was down for that long, run `{command}`; {advice}"
    elif step_ms > 0 and any(each.may_be_real for each in event):
        advice = f"if the machine was paused for that long, run `{command}`; {advice}"
    text = (
        f"{jump}; retention and delayed jobs ignore that jump: {advice}; "
        "if the clock is wrong, correct it"
    )
    if later_ms := unexplained_ms(state.jumps) - step_ms:
        text += f"; it has later jumped {describe_step(later_ms)}, which is decided separately"
    return Finding(FindingCode.CLOCK_JUMPED, Severity.WARNING, text, advisory=True)
