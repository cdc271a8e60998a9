"""Finds the policies that apply to a topic. No I/O."""

from millstream.v1.policy_service_pb2 import Policy
from millstream_metadata.image import Image, TopicState
from millstream_metadata.topics.topic_config import settings
from millstream_protocol.v1.metadata_command_pb2 import PolicyRecord
from millstream_server.runtime.text.log_topics import LogTopics, selects


def policies_of(image: Image, topic: TopicState, log_topics: LogTopics) -> list[PolicyRecord]:
    """Return the policies of a topic, sorted by name."""
    records = [
        record
        for _, record in sorted(image.catalog.policies.items())
        if names_topic_of(record.policy, topic, log_topics)
    ]
    if records and is_compacted(topic):
        return [record for record in records if record.covers_compacted]
    return records


def compacted_topics_of(policy: Policy, image: Image, log_topics: LogTopics) -> list[str]:
    """Return the sorted names of the compacted topics that a policy names."""
    return sorted(
        topic.name
        for topic in image.topics.values()
        if names_topic_of(policy, topic, log_topics) and is_compacted(topic)
    )


def names_topic_of(policy: Policy, topic: TopicState, log_topics: LogTopics) -> bool:
    """True if a policy names a topic that is not internal. It may skip a compacted topic."""
    return not topic.internal and selects(tuple(policy.topics), topic.name, log_topics)


def removes_lines(policy: Policy) -> bool:
    """True for a drop or a sample."""
    return not policy.HasField("mask")


def names_compacted(topic_name: str, image: Image) -> bool:
    """True if a compacted topic has this name."""
    topic = image.topic(topic_name)
    return topic is not None and is_compacted(topic)


def is_compacted(topic: TopicState) -> bool:
    """True for a topic that holds state. Drops and samples skip it, because a removed record would
    leave an old value in force."""
    return settings(topic.configs, {}).cleanup_compact
