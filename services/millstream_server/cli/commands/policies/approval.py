"""Previews a policy before it is stored, and asks if it could drop far more lines than intended."""

from typing import TYPE_CHECKING

from millstream_server.cli.commands.policies import reports
from millstream_server.cli.commands.policies.time_limits import PREVIEW_S, limit_s
from millstream_server.cli.invocation.invocation import Invocation

if TYPE_CHECKING:
    from millstream import Admin, Policy, PolicyTrial

_EXAMPLES_MAX = 3


def preview(invocation: Invocation, admin: "Admin", policy: "Policy") -> "PolicyTrial | None":
    """Print the effect on the last day, or on all lines if that day has none. Return None if the
    lines cannot be searched, which must not prevent a policy."""
    from millstream import MillstreamError

    output = invocation.output
    timeout_s = limit_s(invocation, PREVIEW_S)
    source = "of the last day"
    try:
        trial = admin.test_policy(policy, since="1d", timeout=timeout_s)
        if not trial.tested_lines:
            source = f"in {', '.join(policy.topics)}"
            trial = admin.test_policy(policy, timeout=timeout_s)
    except MillstreamError as error:
        reports.warn(output, [f"The policy cannot be previewed: {error.message}."])
        return None
    # The output of a script often ends up in a log, where the examples would leak values again.
    if invocation.dry_run or output.stderr.isatty():
        for example in trial.examples[:_EXAMPLES_MAX]:
            for line in reports.example_lines(example, shows_secrets=False):
                output.note(line)
        reports.note_example_hashes(output, policy, trial)
    output.note(reports.effect_of(policy, trial, source))
    reports.warn(output, trial.warnings)
    return trial


def question_about(policy: "Policy", trial: "PolicyTrial | None") -> str:
    """Return the question that the user must confirm, or an empty string if there is none."""
    if policy.masks:
        return ""
    if trial is None or not trial.is_complete:
        risk = "could not be tested on all lines"
    elif 2 * trial.affected_lines > trial.tested_lines:
        risk = "would drop most lines"
    elif not trial.tested_lines and not policy.where.strip():
        risk = "has no condition, so it applies to every line"
    else:
        return ""
    return f"The policy {policy.name} {risk}, and dropped lines are lost. Apply it?"
