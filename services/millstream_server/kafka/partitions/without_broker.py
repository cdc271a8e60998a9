"""A coordinator is listed as a broker, since librdkafka needs that, but it leads no partition.

It still has to serve these requests: some clients assume that all nodes support the same API
versions.
"""

from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_server.kafka.partitions.produce_handler import all_refused
from millstream_server.kafka.port.exchange import Exchange
from millstream_server.kafka.protocol.messages import (
    describe_producers,
    fetch,
    list_offsets,
    produce,
)
from millstream_server.kafka.protocol.messages import offset_for_leader_epoch as epoch_ends

_CODE = ErrorCode.NOT_LEADER_OR_FOLLOWER


def reject_produce(request: produce.ProduceRequest, exchange: Exchange) -> None:
    """Fail every partition of a Produce request."""
    if not request.acks:
        exchange.connection.refuse("records were sent to a node that is not a broker")
    exchange.answer(all_refused(request, _CODE) if request.acks else None)


def reject_fetch(request: fetch.FetchRequest, exchange: Exchange) -> None:
    """Fail every partition of a Fetch request."""
    topics = [
        fetch.FetchableTopicResponse(
            topic.topic_id,
            [
                fetch.PartitionData(partition.partition, _CODE, -1, records=())
                for partition in topic.partitions
            ],
            topic.topic,
        )
        for topic in request.topics
    ]
    exchange.answer(fetch.FetchResponse(responses=topics))


def reject_list_offsets(request: list_offsets.ListOffsetsRequest, exchange: Exchange) -> None:
    """Fail every partition of a ListOffsets request."""
    result = list_offsets.ListOffsetsPartitionResponse
    topics = [
        list_offsets.ListOffsetsTopicResponse(
            topic.name, [result(partition.partition_index, _CODE) for partition in topic.partitions]
        )
        for topic in request.topics
    ]
    exchange.answer(list_offsets.ListOffsetsResponse(topics=topics))


def reject_epoch_ends(request: epoch_ends.OffsetForLeaderEpochRequest, exchange: Exchange) -> None:
    """Fail every partition of an OffsetForLeaderEpoch request."""
    result = epoch_ends.EpochEndOffset
    topics = [
        epoch_ends.OffsetForLeaderTopicResult(
            topic.topic, [result(_CODE, partition.partition) for partition in topic.partitions]
        )
        for topic in request.topics
    ]
    exchange.answer(epoch_ends.OffsetForLeaderEpochResponse(topics=topics))


def reject_describe_producers(
    request: describe_producers.DescribeProducersRequest, exchange: Exchange
) -> None:
    """Fail every partition of a DescribeProducers request."""
    result = describe_producers.PartitionResponse
    topics = [
        describe_producers.TopicResponse(
            topic.name, [result(number, _CODE) for number in topic.partition_indexes]
        )
        for topic in request.topics
    ]
    exchange.answer(describe_producers.DescribeProducersResponse(topics=topics))
