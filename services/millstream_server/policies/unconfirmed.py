"""Finds the stored policies whose meaning has changed since they were written. No I/O.

A JSON access line had no level in version 0.5.0, so a drop of ``level=info`` kept it. Today's
meaning could remove lines that the policy's author wanted to keep, or leave secrets unmasked. Until
an operator has seen the effect and has *confirmed* the policy, a drop or a sample is therefore
*paused*, and a mask has the condition that ``rewriting.widened_conditions`` returns.

The flags of a ``PolicyRecord`` date it. A policy of version 0.5.0 lacks ``uses_own_values``, and
one of 0.5.0 or 0.6.0 lacks ``reads_schemas``.
"""

import re
from collections.abc import Iterator

from millstream.shared.wording import counted
from millstream.v1.policy_service_pb2 import Policy
from millstream_metadata.exact_case import in_any_case
from millstream_metadata.image import Image
from millstream_metadata.metadata_version import RENAMED_FIELDS_VERSION
from millstream_protocol.v1.metadata_command_pb2 import PolicyRecord
from millstream_server.cluster.health_rules import Finding, FindingCode, Severity
from millstream_server.policies.topics import removes_lines

_CHANGED_DERIVED_FIELD = re.compile(r"@duration_ms|@pattern|(?<![\w.@/-])@(?:key|written)(?=\.)")
_PAUSED = "is paused and keeps every line"
_WIDENED = "ignores any part of its condition whose meaning has changed"


def is_unconfirmed(record: PolicyRecord, image: Image) -> bool:
    """True for a policy that needs a confirmation."""
    return _change_since(record, image) is not None


def is_paused(record: PolicyRecord, image: Image) -> bool:
    """True for an unconfirmed drop or sample, which no leader applies."""
    return removes_lines(record.policy) and is_unconfirmed(record, image)


def new_record(policy: Policy, hash_key: bytes) -> PolicyRecord:
    """Return the record of a policy that is written or confirmed now."""
    return PolicyRecord(policy=policy, hash_key=hash_key, uses_own_values=True, reads_schemas=True)


def edited_record(old: PolicyRecord, policy: Policy) -> PolicyRecord:
    """Return the record that replaces a stored one without a confirmation. It keeps the flags while
    the condition and the kind of action are the same."""
    record = new_record(policy, old.hash_key)
    if _keeps_condition(old.policy, policy):
        record.uses_own_values = old.uses_own_values
        record.reads_schemas = old.reads_schemas
    return record


def follows_renames(policy: Policy, replaced: PolicyRecord | None, image: Image) -> bool:
    """Return the flag for a definition that is being stored. ``replaced`` is None if it is new or
    confirmed. An edit that keeps the condition must not make a drop remove more."""
    if not removes_lines(policy) or image.metadata_version < RENAMED_FIELDS_VERSION:
        return False
    return (
        replaced is None
        or replaced.follows_renames
        or not _keeps_condition(replaced.policy, policy)
    )


def _keeps_condition(old: Policy, new: Policy) -> bool:
    """A file from before an upgrade lacks the prefix that the upgrade has added."""
    is_same = in_any_case(old.where) == in_any_case(new.where)
    return is_same and removes_lines(old) == removes_lines(new)


def unconfirmed_risks(record: PolicyRecord, image: Image) -> Iterator[str]:
    """Yield the phrase of ``StoredPolicy.risks`` that a confirmation removes, if there is one."""
    if change := _change_since(record, image):
        yield (
            f"{_PAUSED if removes_lines(record.policy) else _WIDENED}, because it predates "
            f"{change}. To review and confirm it, run `millstream policy confirm "
            f"{record.policy.name}`"
        )


def unconfirmed_findings(image: Image) -> Iterator[Finding]:
    """Yield a warning for the paused policies, and one for the unconfirmed masks. They name no
    policy, because ACLs may hide the names."""
    records = [each for each in image.catalog.policies.values() if is_unconfirmed(each, image)]
    paused_count = sum(removes_lines(record.policy) for record in records)
    mask_count = len(records) - paused_count
    if paused_count:
        subject = counted(paused_count, "drop or sample keeps", "drops or samples keep")
        yield _finding(f"{subject} every line")
    if mask_count:
        subject = counted(mask_count, "mask ignores", "masks ignore")
        yield _finding(f"{subject} any part of a condition whose meaning has changed")


def _finding(effect: str) -> Finding:
    text = f"after an upgrade, {effect}, until you run `millstream policy confirm`"
    return Finding(FindingCode.POLICIES_UNCONFIRMED, Severity.WARNING, text, advisory=True)


def _change_since(record: PolicyRecord, image: Image) -> str | None:
    """Name a change that a policy predates, and that affects it."""
    policy = record.policy
    is_sample = policy.HasField("sample")
    selects_lines = is_sample or bool(policy.where.strip())
    if selects_lines and not record.uses_own_values:
        return "the corrected fields of version 0.6.0"
    if record.reads_schemas:
        return None
    if field := _CHANGED_DERIVED_FIELD.search(policy.where):
        return f"the current meaning of {field[0]}"
    if is_sample:
        return "the grouping by 64-bit trace IDs and traceparents"
    if image.schemas.schemas and (selects_lines or not removes_lines(policy)):
        return "schemas"
    return None
