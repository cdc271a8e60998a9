"""Previews a policy before it is stored, and warns if it could remove more than intended."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from difflib import get_close_matches
from typing import TYPE_CHECKING

from millstream_server.cli.commands.policies import reports
from millstream_server.cli.commands.policies.preview_searches import PreviewSearches, remaining_s
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.wrapping import terminal_width, wrapped_for
from millstream_server.runtime.text.quantities import counted

if TYPE_CHECKING:
    from millstream import Admin, Policy, PolicyTrial

_EXAMPLES_MAX = 3
_NAMED_TOPICS_MAX = 3
_FIELD_SIMILARITY_MIN = 0.8
_UNTESTED = "could not be tested on all lines"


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
    """Print the effect of a created or updated policy on the last day, or on all lines if that day
    has none. A search that fails or passes the deadline is only a warning."""
    from millstream import MillstreamError

    output = invocation.output
    trial = None
    risks = []
    try:
        if action == "updated":
            _warn_about_unmasked(invocation, admin.describe_policy(policy.name).policy, policy)
        since: str | None = "1d"
        trial = admin.test_policy(policy, since=since, timeout=remaining_s(deadline_s))
        if not trial.tested_lines:
            since = None
            trial = admin.test_policy(policy, timeout=remaining_s(deadline_s))
        _print_trial(invocation, policy, trial, since)
        searches = PreviewSearches(invocation, policy, since, deadline_s)
        if not policy.masks:
            risks = list(_risks(admin, trial, searches))
        elif policy.mask_fields and trial.tested_lines:
            with suppress(MillstreamError):  # The preview is valid without this advice.
                reports.warn(output, _misspelled_fields(policy, searches.field_names()))
    except MillstreamError as error:
        reports.warn(output, [f"The policy cannot be previewed: {error.message}."])
        risks = [] if policy.masks else [_UNTESTED]
    reports.warn(output, (f"The policy {policy.name} {risk}." for risk in risks))
    return Preview(trial, bool(risks))


def confirm(invocation: Invocation, names: Sequence[str]) -> None:
    """Ask whether to store the risky policies with these names. Raises CommandError."""
    if names and not invocation.dry_run:
        noun = "policy" if len(names) == 1 else "policies"
        invocation.confirm(f"Dropped lines are lost. Apply the {noun} {', '.join(names)}?")


def _warn_about_unmasked(invocation: Invocation, old: "Policy", new: "Policy") -> None:
    """A user may expect that ``--mask`` adds to the detectors."""
    kept = reports.masked_values(new)
    if lost := [value for value in reports.masked_values(old) if value not in kept]:
        warning = f"The policy {old.name} will no longer mask: {', '.join(lost)}."
        reports.warn(invocation.output, [warning])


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


def _risks(admin: "Admin", trial: "PolicyTrial", searches: PreviewSearches) -> Iterator[str]:
    """Yield the reasons to ask before a drop or a sample. Each continues "The policy …"."""
    policy = searches.policy
    has_condition = bool(policy.where.strip())
    if not trial.tested_lines and not has_condition:
        yield "has no condition, so it applies to every line"
    if not trial.is_complete:
        yield _UNTESTED
    if not trial.is_complete or not trial.affected_lines:
        return
    share = 1 - (policy.sample or 0)
    about = "about " if policy.sample else ""
    selected = searches.lines_by_topic(policy.where)
    totals = searches.lines_by_topic("")
    errors = searches.lines_by_topic(f"({policy.where}) " * has_condition + "level>=error")
    skipped = _compacted_topics(admin)
    dropped = {topic: share * selected[topic] for topic in selected if topic not in skipped}
    emptied = [topic for topic, lines in dropped.items() if 2 * lines > totals.get(topic, 0)]
    for topic in emptied[:_NAMED_TOPICS_MAX]:
        total = max(totals.get(topic, 0), selected[topic])
        figures = f"{about}{dropped[topic]:,.0f} of {total:,}"
        yield f"would drop most lines of {topic}: {figures}"
    if others := emptied[_NAMED_TOPICS_MAX:]:
        yield f"would also drop most lines of {counted(len(others), 'other topic')}"
    if error_count := sum(lines for topic, lines in errors.items() if topic not in skipped):
        part = f"{100 * share:g}% of " if policy.sample else ""
        yield (
            f"would drop {part}{counted(error_count, 'error line')}. To keep errors, add "
            "`NOT level>=error` to its condition"
        )


def _compacted_topics(admin: "Admin") -> set[str]:
    """Policies skip these topics, but searches do not."""
    topics = admin.list_topics()
    return {topic.name for topic in topics if "compact" in topic.configs.get("cleanup.policy", "")}


def _misspelled_fields(policy: "Policy", known: Sequence[str]) -> Iterator[str]:
    """Yield a warning for each masked field that no line has, if a line has a similar one."""
    # A mask finds a field at any depth.
    names = {name.lower() for path in known for name in (path, *path.split("."))}
    for field in policy.mask_fields:
        similar = get_close_matches(field.lower(), sorted(names), cutoff=_FIELD_SIMILARITY_MIN)
        if similar and field.lower() not in names:
            yield f"No searched line has the field {field}. Did you mean {' or '.join(similar)}?"
