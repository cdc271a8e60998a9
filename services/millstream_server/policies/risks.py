"""Finds the reasons to ask a user before a policy removes lines. No I/O."""

from collections.abc import Iterator

from millstream.v1 import policy_service_pb2 as pb
from millstream_server.cluster.topic_policies import removes_lines
from millstream_server.runtime.text.quantities import counted

ERRORS_QUERY = "level>=error"
_NAMED_TOPICS_MAX = 3


def risks_of(policy: pb.Policy, preview: pb.TestPolicyResponse) -> Iterator[str]:
    """Yield the phrases of ``TestPolicyResponse.risks`` for a preview on stored lines."""
    if not removes_lines(policy):
        return
    if not preview.tested_lines and not policy.where.strip():
        yield "has no condition, so it applies to every line"
    if preview.failures:
        yield "could not be tested on all lines"
    is_sample = policy.HasField("sample")
    share = 1 - policy.sample.kept_share
    emptied = [
        counts
        for counts in preview.topics
        if 2 * share * counts.selected_lines > counts.tested_lines
    ]
    about = "about " if is_sample else ""
    for counts in emptied[:_NAMED_TOPICS_MAX]:
        figures = f"{about}{share * counts.selected_lines:,.0f} of {counts.tested_lines:,}"
        yield f"would drop most lines of {counts.topic}: {figures}"
    if others := emptied[_NAMED_TOPICS_MAX:]:
        yield f"would also drop most lines of {counted(len(others), 'other topic')}"
    if error_count := sum(counts.selected_error_lines for counts in preview.topics):
        part = f"{100 * share:g}% of " if is_sample else ""
        yield error_risk(error_count, part)


def error_risk(error_count: int, part: str = "") -> str:
    """Return the phrase for dropped errors. ``part`` precedes the count, such as ``90% of``."""
    return (
        f"would drop {part}{counted(error_count, 'error line')}. To keep errors, add "
        f"`NOT {ERRORS_QUERY}` to its condition"
    )
