"""Finds the masks that protect OTLP logs, but not the spans of the same services. No I/O."""

from collections.abc import Callable, Iterator, Sequence

from millstream.shared.wording import counted
from millstream_metadata.image import Image
from millstream_server.cluster.health_rules import Finding, FindingCode, Severity
from millstream_server.policies.topics import names_topic_of, removes_lines
from millstream_server.runtime.text.log_topics import LogTopics


def span_mask_findings(
    image: Image,
    log_topics: LogTopics,
    otlp_logs_patterns: Sequence[str],
    may_name: Callable[[str], bool],
) -> Iterator[Finding]:
    """Yield a note if spans are stored, and a mask of OTLP logs applies to none of their topics. It
    names no policy, because ACLs may hide the names."""
    masks = [
        record.policy
        for record in image.catalog.policies.values()
        if not removes_lines(record.policy)
        and log_topics.may_overlap(record.policy.topics, otlp_logs_patterns)
    ]
    if not masks:
        return
    topics = [topic for topic in image.topics.values() if log_topics.receives_traces(topic.name)]
    count = sum(
        not any(names_topic_of(mask, topic, log_topics) for topic in topics) for mask in masks
    )
    visible = [topic.name for topic in topics if may_name(topic.name)]
    if count and visible:
        subject = counted(count, "mask applies", "masks apply")
        text = (
            f"{subject} to OpenTelemetry logs, but not to the spans in {min(visible)}, which may "
            "contain the same values; see `millstream policy list`, and add that topic or @logs"
        )
        yield Finding(FindingCode.SPANS_UNMASKED, Severity.OK, text, advisory=True)
