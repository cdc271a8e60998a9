"""How the requests about partitions report denied topics."""

from millstream_server.kafka.protocol.denials import Denial, Screening, entries, partitioned
from millstream_server.kafka.protocol.messages import (
    describe_producers,
    fetch,
    list_offsets,
    produce,
)
from millstream_server.kafka.protocol.messages import offset_for_leader_epoch as epochs
from millstream_server.runtime.rpc.access import TOPIC, TRANSACTIONAL_ID


def _produced(topic: produce.TopicProduceData, denial: Denial) -> produce.TopicProduceResponse:
    results = [
        denial.put_into(produce.PartitionProduceResponse(partition.index, base_offset=-1))
        for partition in topic.partition_data
    ]
    return produce.TopicProduceResponse(topic.topic_id, results, topic.name)


def _fetched(topic: fetch.FetchTopic, denial: Denial) -> fetch.FetchableTopicResponse:
    results = [
        fetch.PartitionData(partition.partition, denial.code, -1, records=())
        for partition in topic.partitions
    ]
    return fetch.FetchableTopicResponse(topic.topic_id, results, topic.topic)


def _epochs(
    topic: epochs.OffsetForLeaderTopic, denial: Denial
) -> epochs.OffsetForLeaderTopicResult:
    results = [
        epochs.EpochEndOffset(denial.code, partition.partition) for partition in topic.partitions
    ]
    return epochs.OffsetForLeaderTopicResult(topic.topic, results)


def _producers(
    topic: describe_producers.TopicRequest, denial: Denial
) -> describe_producers.TopicResponse:
    results = [describe_producers.PartitionResponse(n, *denial) for n in topic.partition_indexes]
    return describe_producers.TopicResponse(topic.name, results)


_PRODUCED_TOPICS = entries(
    "topic_data", "responses", _produced, lambda topic: (TOPIC, topic.name or topic.topic_id)
)


def _screen_produce(request: produce.ProduceRequest, screening: Screening) -> None:
    """A denied transactional id fails every partition."""
    denial = screening.denied.get((TRANSACTIONAL_ID, request.transactional_id))
    if denial is None:
        _PRODUCED_TOPICS(request, screening)
    else:
        screening.add("responses", [_produced(topic, denial) for topic in request.topic_data])
        request.topic_data = ()


PRODUCE = _screen_produce
FETCH = entries(
    "topics", "responses", _fetched, lambda topic: (TOPIC, topic.topic or topic.topic_id)
)
LIST_OFFSETS = entries(
    "topics",
    "topics",
    partitioned(list_offsets.ListOffsetsTopicResponse, list_offsets.ListOffsetsPartitionResponse),
)
EPOCHS = entries("topics", "topics", _epochs, lambda topic: (TOPIC, topic.topic))
PRODUCERS = entries("topics", "topics", _producers)
