"""Decides when a mask applies to the compacted topics that it selects. No I/O.

Release 0.7.0 skipped these topics. Frameworks keep their state in them, which a wide mask could
damage, so a mask without ``PolicyRecord.covers_compacted`` still skips them until it is confirmed.
"""

from collections.abc import Callable, Iterator, Sequence

from millstream.shared.wording import counted
from millstream.v1.policy_service_pb2 import Policy
from millstream_metadata.image import Image
from millstream_metadata.metadata_version import COMPACTED_MASKS_VERSION, check_allowed
from millstream_protocol.v1.metadata_command_pb2 import PolicyRecord
from millstream_server.cluster.health_rules import Finding, FindingCode, Severity
from millstream_server.policies.topics import compacted_topics_of, removes_lines
from millstream_server.runtime.text.code_spans import listed_as_code
from millstream_server.runtime.text.log_topics import LogTopics

_NAMED_TOPICS_MAX = 3


def can_be_extended(record: PolicyRecord, image: Image) -> bool:
    """True for a mask that a confirmation would extend to compacted topics, even future ones."""
    return _skips_compacted(record) and _is_supported(image)


def unmasked_topics(record: PolicyRecord, image: Image, log_topics: LogTopics) -> list[str]:
    """Return the compacted topics that a mask skips."""
    return compacted_topics_of(record.policy, image, log_topics) if _skips_compacted(record) else []


def covers_compacted(
    policy: Policy, replaced: PolicyRecord | None, image: Image, log_topics: LogTopics
) -> bool:
    """Return the flag for a definition that is being stored. ``replaced`` is None if it is new or
    confirmed. An edit alone does not extend a mask to the topics that it has been skipping."""
    if removes_lines(policy) or not _is_supported(image):
        return False
    return replaced is None or not unmasked_topics(replaced, image, log_topics)


def check_supported(policy: Policy, image: Image, log_topics: LogTopics) -> None:
    """Raise ServiceError if a mask names a compacted topic that a leader of 0.7.0 would skip."""
    if set(policy.topics).intersection(compacted_topics_of(policy, image, log_topics)):
        check_allowed("masks of compacted topics", COMPACTED_MASKS_VERSION, image.metadata_version)


def preview_warnings(policy: Policy, names: Sequence[str], image: Image) -> Iterator[str]:
    """Yield the warning for a mask that selects the compacted topics with these names."""
    if names and not removes_lines(policy):
        when = "" if _is_supported(image) else f" It skips them until you {_steps(image)}."
        yield (
            f"The policy selects these compacted topics: {listed_as_code(names)}. It masks their "
            "values and headers, and rejects a record whose key it matches, which can damage the "
            f"state of a framework such as Kafka Streams or Kafka Connect.{when}"
        )


def skipping_risks(policy: Policy, names: Sequence[str], image: Image) -> Iterator[str]:
    """Yield the phrase of ``StoredPolicy.risks`` for the topics that a policy skips."""
    if names:
        advice = "" if removes_lines(policy) else f". To mask them, {_steps(image, policy.name)}"
        yield f"skips these compacted topics: {listed_as_code(names)}{advice}"


def unmasked_findings(
    image: Image, log_topics: LogTopics, may_name: Callable[[str], bool]
) -> Iterator[Finding]:
    """Yield a critical finding if masks skip topics. It is advisory, so that the rolling restart
    that raises the metadata version can finish."""
    records = image.catalog.policies.values()
    names = {name for record in records for name in unmasked_topics(record, image, log_topics)}
    if names:
        named = sorted(filter(may_name, names))[:_NAMED_TOPICS_MAX]
        more = ", …" if len(names) > len(named) else ""
        examples = f" ({listed_as_code(named)}{more})" if named else ""
        text = (
            f"after an upgrade, masks skip {counted(len(names), 'compacted topic')}{examples}, "
            f"where secrets are stored unmasked until you {_steps(image)}"
        )
        yield Finding(FindingCode.POLICIES_UNCONFIRMED, Severity.CRITICAL, text, advisory=True)


def _skips_compacted(record: PolicyRecord) -> bool:
    return not (removes_lines(record.policy) or record.covers_compacted)


def _is_supported(image: Image) -> bool:
    return image.metadata_version >= COMPACTED_MASKS_VERSION


def _steps(image: Image, policy_name: str = "") -> str:
    command = f"run `{f'millstream policy confirm {policy_name}'.rstrip()}`"
    if _is_supported(image):
        return command
    return f"finish the upgrade to metadata version {COMPACTED_MASKS_VERSION} and {command}"
