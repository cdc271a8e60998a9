"""Helpers for requests that name partitions. Kafka's requests group partitions by topic, while the
equivalent gRPC requests have a flat list."""

from collections.abc import Iterator, Mapping, Sequence

from millstream.v1 import metadata_service_pb2 as public
from millstream_metadata.image import Image, PartitionState
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.kafka.admin.changes import Result

# A topic's name and the number of one of its partitions.
PartitionName = tuple[str, int]


def find_partition(image: Image, place: PartitionName) -> tuple[bytes, PartitionState]:
    """The topic's id and the partition. Raises ServiceError."""
    name, number = place
    topic_id = image.topic_ids.get(name, b"")
    partition = image.partition(topic_id, number)
    if partition is None:
        # The message omits the name, which may be long and would be repeated for each partition.
        raise ServiceError(Reason.UNKNOWN_PARTITION, "there is no such topic or partition")
    return topic_id, partition


def portions[T](parts: Mapping[PartitionName, T], size: int) -> Iterator[dict[PartitionName, T]]:
    """Split the parts, in order, into lists of a limited size."""
    items = list(parts.items())
    for first in range(0, len(items), size):
        yield dict(items[first : first + size])


def copy_errors(
    answers: Sequence[public.ElectionResult | public.PartitionReassignmentResult],
    results: Sequence[Result],
) -> None:
    """Give each result the error of the controller's result at the same position."""
    for answer, result in zip(answers, results, strict=True):
        if answer.error:
            result.error_code = Reason.of_number(answer.error).kafka_code
            result.error_message = answer.message


def by_topic[T](results: Mapping[PartitionName, T]) -> list[tuple[str, list[T]]]:
    """The names of the topics, each with the results of its partitions."""
    topics: dict[str, list[T]] = {}
    for (name, _), result in results.items():
        topics.setdefault(name, []).append(result)
    return list(topics.items())
