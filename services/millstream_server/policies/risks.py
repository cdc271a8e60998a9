"""Describes the risks of a policy, so that every client shows the same ones. No I/O.

Clients ask for a confirmation of ``TestPolicyResponse.risks``, which fails without a terminal. A
mask has such a risk only if an edit stops masking something. Its other risks are ``warnings``,
which clients show without asking.
"""

from collections.abc import Iterator, Sequence

from millstream.shared.query_quotes import query_hint
from millstream.shared.wording import counted
from millstream.v1 import policy_service_pb2 as pb
from millstream_metadata.exact_case import ANY_CASE, in_any_case
from millstream_server.logs.derived_fields.fields import KEY_PREFIX, WRITTEN_PREFIX
from millstream_server.policies.definitions import condition_of, normalized_regex
from millstream_server.policies.rewriting.messages import ERRORS_QUERY
from millstream_server.policies.selected_levels import selected_error_levels
from millstream_server.policies.topics import removes_lines
from millstream_server.runtime.text.code_spans import as_code, listed_as_code
from millstream_server.runtime.text.masked_values import masked_values
from millstream_server.search.language.parser import has_trace_id_terms, parse_query, respects_case
from millstream_server.search.terms.operators import AllOf, AnyOf, Not
from millstream_server.search.terms.term import Term
from millstream_server.search.terms.trace_ids import LITERAL_ID_WARNING

#: A policy counts as dropping errors for this long after it has removed one.
RECENT_MINUTES = 15
_NAMED_TOPICS_MAX = 3
_KEEP_ERRORS = f"To keep errors, add `NOT {ERRORS_QUERY}` to its condition, outside of any OR"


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
        yield f"would drop most lines of {as_code(counts.topic)}: {figures}"
    if others := emptied[_NAMED_TOPICS_MAX:]:
        yield f"would also drop most lines of {counted(len(others), 'other topic')}"
    if error_count := sum(counts.selected_error_lines for counts in preview.topics):
        part = f"{100 * share:g}% of " if is_sample else ""
        yield error_risk(error_count, part)
    elif levels := selected_error_levels(policy.where):
        yield f"selects the level {levels[0]}, so it would drop future error lines. {_KEEP_ERRORS}"


def error_risk(error_count: int, part: str = "") -> str:
    """Return the phrase for dropped errors. ``part`` precedes the count, such as ``90% of``."""
    return f"would drop {part}{counted(error_count, 'error line')}. {_KEEP_ERRORS}"


def stored_risks(stored: pb.StoredPolicy, *, may_reject_keys: bool = False) -> Iterator[str]:
    """Yield the phrases of ``StoredPolicy.risks`` about its counts."""
    if stored.counts.recent_error_lines:
        yield dropping_risk(stored.counts.recent_error_lines)
    if stored.counts.recent_rejected_records:
        yield rejecting_risk(stored.counts.recent_rejected_records, may_reject_keys)
    if stored.counts.recent_passed_records:
        yield passing_risk(stored.counts.recent_passed_records)


def dropping_risk(error_count: int) -> str:
    """Return the phrase for a policy that has recently removed errors."""
    lines = counted(error_count, "error line")
    return f"has dropped {lines} in the last {RECENT_MINUTES} minutes. {_KEEP_ERRORS}"


def rejecting_risk(record_count: int, may_be_keys: bool) -> str:
    """Return the phrase for a mask that has recently rejected records. ``may_be_keys`` is True if
    some of them were sent to a compacted topic."""
    if may_be_keys:
        return (
            f"has rejected {counted(record_count, 'record')} in the last {RECENT_MINUTES} minutes, "
            "because masking would change the keys of a compacted topic or corrupt binary data. "
            "Remove the secrets in the producer, or remove the topic from the policy"
        )
    return (
        f"has rejected {counted(record_count, 'binary record')} in the last {RECENT_MINUTES} "
        "minutes, because masking would corrupt them. Register their schemas, remove the secrets "
        "in the producer, or alter the policy with `--pass-binary` to store them unmasked"
    )


def passing_risk(record_count: int) -> str:
    """Return the phrase for a mask that has recently passed binary records."""
    records = counted(record_count, "binary record")
    return (
        f"has passed {records} with unmasked secrets or unregistered schemas in the last "
        f"{RECENT_MINUTES} minutes"
    )


def unmasking_risks(
    policy: pb.Policy, replaced: pb.Policy, left_topics: Sequence[str]
) -> Iterator[str]:
    """Yield the phrases of ``TestPolicyResponse.risks`` for an edit, which a user may expect to add
    to a mask. ``left_topics`` are those that only the replaced definition selects."""
    kept = _normalized_values(policy.mask)
    if lost := [value for value in _normalized_values(replaced.mask) if value not in kept]:
        yield f"will no longer mask: {listed_as_code(lost)}"
    if not replaced.HasField("mask"):
        return
    if left_topics:
        yield f"will no longer mask these topics: {listed_as_code(left_topics)}"
    # Any other condition may omit lines that the replaced one selects.
    where = policy.where.strip()
    if policy.HasField("mask") and where not in ("", replaced.where.strip()):
        yield f"will mask only the lines that match {as_code(where)}"
    if policy.mask.pass_binary and not replaced.mask.pass_binary:
        yield "will store binary records unmasked instead of rejecting them"


def letter_case_risks(policy: pb.Policy, replaced: pb.Policy) -> Iterator[str]:
    """Yield the phrase for an edit that removes more because it omits ``case=<any>``, as a file
    from before metadata version 18 does."""
    if (
        removes_lines(policy)
        and policy.where != replaced.where == in_any_case(policy.where)
        and _negates_exact_value(parse_query(policy.where))
    ):
        yield (
            "will also drop the events that have a negated value in another letter case. To keep "
            f"them, begin its condition with `{ANY_CASE}`"
        )


def _negates_exact_value(term: Term | None, *, is_negated: bool = False) -> bool:
    if isinstance(term, Not):
        return _negates_exact_value(term.term, is_negated=not is_negated)
    if isinstance(term, AllOf | AnyOf):
        return any(_negates_exact_value(part, is_negated=is_negated) for part in term.terms)
    return is_negated and respects_case(term)


def definition_warnings(policy: pb.Policy) -> Iterator[str]:
    """Yield the warnings that need no lines."""
    yield from condition_warnings(policy)
    if has_trace_id_terms(condition_of(policy)):
        yield f"The policy {as_code(policy.name)} {LITERAL_ID_WARNING}."
    for field in policy.mask.fields:
        if field.startswith((KEY_PREFIX, WRITTEN_PREFIX)):
            yield (
                f"A mask takes {as_code(field)} literally, unlike a query. To mask that field in "
                f"keys and values, write {as_code(field.partition('.')[2])}."
            )
    if any("\n" in regex for regex in policy.mask.regexes):
        yield (
            "A regular expression contains a line break, so it matches only text that has one too. "
            "Write several expressions as a list, or an intended line break as \\n."
        )


def condition_warnings(policy: pb.Policy) -> Iterator[str]:
    """Yield warnings if the condition of a policy may not mean what its author expects."""
    if hint := query_hint(policy.where):
        yield f"The policy {as_code(policy.name)} may match the wrong lines. {hint}"
    if condition_of(policy) != policy.where:
        yield (
            f"In the policy {as_code(policy.name)}, @partition, @offset and @record are a line's "
            "own fields, because a line has no position before it is stored. Quote the name if you "
            'mean that field, as in "@offset"=3.'
        )


def _normalized_values(mask: pb.MaskAction) -> list[str]:
    return masked_values(mask.detectors, mask.fields, map(normalized_regex, mask.regexes))
