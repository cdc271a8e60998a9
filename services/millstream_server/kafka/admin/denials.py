"""How the administrative requests report denied topics, and a denial on the cluster."""

from collections.abc import Callable
from typing import Any

from millstream_server.kafka.admin.configs import configured_resource
from millstream_server.kafka.admin.discovery import wanted_topic
from millstream_server.kafka.protocol.denials import (
    Denial,
    Denials,
    Screening,
    entries,
    named,
    partitioned,
)
from millstream_server.kafka.protocol.messages import (
    alter_configs,
    create_partitions,
    create_topics,
    delete_records,
    delete_topics,
    describe_configs,
    elect_leaders,
    incremental_alter_configs,
    metadata,
)
from millstream_server.runtime.rpc.access import TOPIC


def _described(topic: metadata.MetadataRequestTopic, denial: Denial) -> Any:
    wanted = wanted_topic(topic)
    if isinstance(wanted, str):
        return metadata.MetadataResponseTopic(error_code=denial.code, name=wanted)
    return metadata.MetadataResponseTopic(error_code=denial.code, topic_id=wanted)


def _configs(answered: str, result: Callable[..., Any]) -> Denials:
    return entries(
        "resources",
        answered,
        lambda resource, denial: denial.put_into(
            result(resource_type=resource.resource_type, resource_name=resource.resource_name)
        ),
        lambda resource: (configured_resource(resource).type, configured_resource(resource).name),
    )


_DELETED_NAMES = entries(
    "topic_names",
    "responses",
    lambda name, denial: denial.put_into(delete_topics.DeletableTopicResult(name)),
    lambda name: (TOPIC, name),
)
_DELETED_TOPICS = entries(
    "topics",
    "responses",
    lambda topic, denial: denial.put_into(
        delete_topics.DeletableTopicResult(topic.name, topic.topic_id)
    ),
    lambda topic: (TOPIC, topic.name or topic.topic_id),
)


def deleted_topics(request: delete_topics.DeleteTopicsRequest, screening: Screening) -> None:
    """DeleteTopics has a list of names before version 6, and then a list of names or ids."""
    _DELETED_NAMES(request, screening)
    _DELETED_TOPICS(request, screening)


def elections(
    request: elect_leaders.ElectLeadersRequest, screening: Screening
) -> elect_leaders.ElectLeadersResponse:
    """Version 0 of ElectLeaders has no top-level error code, so each partition repeats it."""
    denial = screening.first
    results = [
        elect_leaders.ReplicaElectionResult(
            topic.topic, [elect_leaders.PartitionResult(n, *denial) for n in topic.partitions]
        )
        for topic in request.topic_partitions or ()
    ]
    return elect_leaders.ElectLeadersResponse(0, denial.code, results)


METADATA = entries("topics", "topics", _described, lambda topic: (TOPIC, wanted_topic(topic)))
CREATE_TOPICS = entries("topics", "topics", named(create_topics.CreatableTopicResult))
CREATE_PARTITIONS = entries(
    "topics", "results", named(create_partitions.CreatePartitionsTopicResult)
)
DESCRIBE_CONFIGS = _configs("results", describe_configs.DescribeConfigsResult)
ALTER_CONFIGS = _configs("responses", alter_configs.AlterConfigsResourceResponse)
ALTER_KEYS = _configs("responses", incremental_alter_configs.AlterConfigsResourceResponse)
DELETE_RECORDS = entries(
    "topics",
    "topics",
    partitioned(
        delete_records.DeleteRecordsTopicResult,
        lambda **index: delete_records.DeleteRecordsPartitionResult(**index, low_watermark=-1),
    ),
)
