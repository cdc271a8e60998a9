"""Finds the policies that predate the corrected fields of version 0.6.0. No I/O.

A JSON access line had no level in version 0.5.0, so a drop of ``level=info`` kept it. The policy
must go on keeping it until an operator has seen the effect and has *confirmed* it.
``policies.rewriting.version_0_5`` decides about the lines.
"""

from collections.abc import Iterator

from millstream.v1.policy_service_pb2 import Policy
from millstream_metadata.image import Image
from millstream_metadata.metadata_version import FIELDS_VERSION
from millstream_protocol.v1.metadata_command_pb2 import PolicyRecord
from millstream_server.cluster.health_rules import Finding, FindingCode, Severity
from millstream_server.cluster.topic_policies import removes_lines


def is_unconfirmed(record: PolicyRecord) -> bool:
    """True for a drop or a sample that may remove further lines once it is confirmed."""
    policy = record.policy
    reads_lines = policy.HasField("sample") or bool(policy.where.strip())
    return removes_lines(policy) and reads_lines and not record.uses_own_values


def would_use_own_values(policy: Policy, image: Image) -> bool:
    """Return ``uses_own_values`` for a definition that is stored without a confirmation. It stays
    unset while a rollback is possible, and while the condition and the kind of action are the same.
    """
    if image.metadata_version < FIELDS_VERSION:
        return False
    old = image.catalog.policies.get(policy.name)
    if old is None or old.uses_own_values:
        return True
    return old.policy.where != policy.where or removes_lines(old.policy) != removes_lines(policy)


def policy_findings(image: Image) -> Iterator[Finding]:
    """Yield a finding if any policy can be confirmed. ACLs may hide the names."""
    count = sum(map(is_unconfirmed, image.catalog.policies.values()))
    if count and image.metadata_version >= FIELDS_VERSION:
        subject = "1 policy still uses" if count == 1 else f"{count} policies still use"
        text = (
            f"{subject} the field rules of version 0.5.0; run "
            "`millstream policy confirm` to review the effect of the corrected fields"
        )
        yield Finding(FindingCode.POLICIES_UNCONFIRMED, Severity.OK, text, advisory=True)
