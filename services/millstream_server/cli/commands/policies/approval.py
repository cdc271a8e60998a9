"""Previews a policy before it is stored, and asks if it could remove more or mask less."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from millstream.shared.wording import plural
from millstream_server.cli.commands.policies import reports
from millstream_server.cli.commands.policies.time_limits import remaining_s
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.wrapping import terminal_width, wrapped_for
from millstream_server.runtime.text.code_spans import as_code

if TYPE_CHECKING:
    from millstream import Admin, Policy, PolicyTrial

#: Why a risky policy needs a confirmation.
CONSEQUENCE = "dropped lines are lost, and unmasked values are stored"
_EXAMPLES_MAX = 3
_RECENT = "1d"


@dataclass(frozen=True)
class Preview:
    """The outcome of a preview."""

    #: None if the lines could not be searched.
    trial: "PolicyTrial | None"
    #: True if the user should confirm the policy.
    is_risky: bool


def preview(
    invocation: Invocation, admin: "Admin", policy: "Policy", action: str, deadline_s: float
) -> Preview:
    """Print the effect of a created or updated policy on recent lines. A search that fails or
    passes the deadline is only a warning."""
    from millstream import MillstreamError

    output = invocation.output
    trial = None
    risks: tuple[str, ...]
    try:
        trial, since = recent_trial(admin, policy, deadline_s)
        _print_trial(invocation, policy, trial, since)
        risks = trial.risks
    except MillstreamError as error:
        reports.warn(output, [f"The policy cannot be previewed: {error.message}."])
        risks = () if policy.masks else ("could not be tested on all lines",)
        if action == "updated" or policy.masks:
            # A test of a given line finds the problems of the definition without searching.
            try:
                definition = admin.test_policy(policy, lines=[""])
            except MillstreamError:
                if action == "updated":
                    risks += ("could not be compared with its stored definition",)
            else:
                reports.warn(output, definition.warnings)
                risks += definition.risks
    reports.warn(output, (f"The policy {as_code(policy.name)} {risk}." for risk in risks))
    return Preview(trial, bool(risks))


def recent_trial(
    admin: "Admin", policy: "Policy", deadline_s: float
) -> tuple["PolicyTrial", str | None]:
    """Test a policy on the last day, or on all lines if that day has none. Returns the result and
    the ``since`` that it used. Raises MillstreamError."""
    trial = admin.test_policy(policy, since=_RECENT, timeout=remaining_s(deadline_s))
    if trial.tested_lines:
        return trial, _RECENT
    return admin.test_policy(policy, timeout=remaining_s(deadline_s)), None


def confirm(invocation: Invocation, names: Sequence[str]) -> None:
    """Ask whether to store the risky policies with these names. Raises CommandError."""
    if names and not invocation.dry_run:
        noun = plural(len(names), "policy", "policies")
        invocation.confirm(f"{CONSEQUENCE.capitalize()}. Apply the {noun} {', '.join(names)}?")


def _print_trial(
    invocation: Invocation, policy: "Policy", trial: "PolicyTrial", since: str | None
) -> None:
    output = invocation.output
    # The output of a script often ends up in a log, where the examples would leak values again.
    if invocation.dry_run or output.stderr.isatty():
        width = terminal_width(output.stderr)
        for example in trial.examples[:_EXAMPLES_MAX]:
            for line in reports.example_lines(example, width, shows_secrets=False):
                output.note(line)
        reports.note_example_hashes(output, policy, trial)
    source = "of the last day" if since else f"in {', '.join(policy.topics)}"
    output.note(wrapped_for(output.stderr, reports.effect_of(policy, trial, source)))
    reports.warn(output, trial.warnings)
