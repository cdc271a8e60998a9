"""DescribeProducers: the producers that a replica knows, with their open transactions (KIP-664)."""

import asyncio

from millstream_protocol.errors import ServiceError
from millstream_server.kafka.partitions.leaders import Leaders, partition_code
from millstream_server.kafka.protocol.messages import describe_producers as describe
from millstream_server.kafka.protocol.route import Call

# Kafka's value for a missing sequence number, offset or coordinator epoch. Markers carry the number
# of their transaction instead of a coordinator epoch.
_NONE = -1
# Epochs are unsigned over gRPC, and signed in the response.
_EPOCH_MAX = 2**31 - 1


async def describe_producers(
    leaders: Leaders, request: describe.DescribeProducersRequest, call: Call
) -> describe.DescribeProducersResponse:
    """Describe each partition once, even if the request repeats it. Followers also respond."""
    topics: dict[str, dict[int, describe.PartitionResponse]] = {}
    for topic in request.topics:
        results = topics.setdefault(topic.name, {})
        for number in topic.partition_indexes:
            if number not in results:
                results[number] = _partition(leaders, topic.name, number)
                await asyncio.sleep(0)  # each partition may have thousands of producers
    return describe.DescribeProducersResponse(
        topics=[
            describe.TopicResponse(name, list(topic.values())) for name, topic in topics.items()
        ]
    )


def _partition(leaders: Leaders, name: str, number: int) -> describe.PartitionResponse:
    try:
        log = leaders.find(leaders.topic_id(name), number, or_follower=True).log
    except ServiceError as refusal:
        return describe.PartitionResponse(number, partition_code(refusal), refusal.message)
    now_ms = leaders.context.clock.monotonic_ms()
    producers = [
        describe.ProducerState(
            producer_id=producer_id,
            producer_epoch=min(state.epoch, _EPOCH_MAX),
            last_sequence=state.batches[-1].last_sequence if state.batches else _NONE,
            last_timestamp=state.last_append_ms,
            coordinator_epoch=_NONE,
            current_txn_start_offset=_NONE if state.open is None else state.open.start_offset,
        )
        for producer_id, state in log.producers
        if not state.batches or log.checks_sequence(producer_id, now_ms)
    ]
    return describe.PartitionResponse(number, active_producers=producers)
