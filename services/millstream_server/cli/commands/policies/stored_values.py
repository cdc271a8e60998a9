"""Reports the stored lines that still have values which a mask would replace."""

import os
import shlex
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from millstream.shared.wording import counted, plural
from millstream_server.cli.commands.policies import reports
from millstream_server.cli.commands.policies.time_limits import PREVIEW_S, limit_s
from millstream_server.cli.invocation.invocation import Invocation, properties_of
from millstream_server.cli.invocation.properties import BOOTSTRAP

if TYPE_CHECKING:
    from millstream import Admin, Policy, PolicyTrial


def report_stored_values(
    invocation: Invocation, admin: "Admin", policy: "Policy", preview: "PolicyTrial | None"
) -> dict[str, Any]:
    """Count the lines, and print the command that erases them. Return both for a document. The
    policy is already stored, so a count that fails or is interrupted is only a warning."""
    from millstream import MillstreamError

    output = invocation.output
    try:
        trial = admin.test_policy(policy, timeout=limit_s(invocation, PREVIEW_S))
    except (MillstreamError, KeyboardInterrupt) as error:
        reason = error.message if isinstance(error, MillstreamError) else "interrupted"
        warning = (
            f"The policy is in force, but older lines may still have such values, and could not be "
            f"counted: {reason}. `millstream policy test {policy.name}` counts them."
        )
        reports.warn(output, [warning])
        query = preview.query if preview else _query_of(admin, policy)
        command = note_erase_command(invocation, admin, policy, query) if query else None
        return {"unmaskedLines": None, "eraseCommand": command}
    shown = preview.warnings if preview else ()
    reports.warn(output, (warning for warning in trial.warnings if warning not in shown))
    command = None
    if trial.affected_lines:
        at_least = "" if trial.is_complete else "at least "
        lines = counted(trial.affected_lines, "stored line")
        output.note(f"Such values remain in {at_least}{lines}.")
        command = note_erase_command(invocation, admin, policy, trial.query, trial)
    elif trial.tested_lines and trial.is_complete:
        output.note(f"No such values were found in {counted(trial.tested_lines, 'stored line')}.")
    return {
        "unmaskedLines": trial.affected_lines if trial.is_complete else None,
        "eraseCommand": command,
    }


def note_erase_command(
    invocation: Invocation,
    admin: "Admin",
    policy: "Policy",
    query: str,
    trial: "PolicyTrial | None" = None,
    time_options: Sequence[str] = (),
) -> str | None:
    """Print and return the command that erases the lines of a query from a policy's topics. An
    erasure rejects compacted topics, so these get advice instead."""
    compacted = _compacted_topics(admin)
    entries = [entry for entry in policy.topics if entry not in compacted]
    matched = set(policy.topics)
    if trial and trial.is_complete:
        matched = {name for name, counts in trial.topics.items() if counts.selected_lines}
    if names := sorted(matched & compacted):
        invocation.output.note(
            f"To remove those of the compacted {plural(len(names), 'topic')} {', '.join(names)}, "
            "send each key again, or a tombstone for it. Compaction then removes the older values."
        )
    if matched <= compacted:
        return None
    words = ["millstream", "erase", ",".join(entries), query, *time_options]
    # A pasted command must not erase the lines of another cluster.
    if invocation.bootstrap_servers != properties_of({}, os.environ)[BOOTSTRAP]:
        words += ["-b", invocation.bootstrap_servers]
    command = shlex.join(words)
    invocation.output.note(f"To erase those lines for good, run:\n  {command}")
    return command


def _compacted_topics(admin: "Admin") -> set[str]:
    from millstream import MillstreamError

    with suppress(MillstreamError):
        topics = admin.list_topics()
        return {one.name for one in topics if "compact" in one.configs.get("cleanup.policy", "")}
    return set()


def _query_of(admin: "Admin", policy: "Policy") -> str:
    """A test of a given line returns the query without searching."""
    from millstream import MillstreamError

    with suppress(MillstreamError):
        return admin.test_policy(policy, lines=[""]).query
    return ""
