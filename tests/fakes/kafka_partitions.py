"""kio's requests for the partitions of one topic, in any version."""

import dataclasses
import importlib
import uuid
from datetime import timedelta


def _maker(api, version):
    """Return a function that builds a structure from the fields that exist in this version."""
    module = importlib.import_module(f"kio.schema.{api}.v{version}.request")

    def make(title, **fields):
        structure = getattr(module, title)
        known = {field.name for field in dataclasses.fields(structure)}
        return structure(**{name: value for name, value in fields.items() if name in known})

    return make


@dataclasses.dataclass
class Requests:
    name: str
    topic_id: bytes

    def _topic(self, make, title, **fields):
        topic_id = uuid.UUID(bytes=self.topic_id)
        return (make(title, name=self.name, topic=self.name, topic_id=topic_id, **fields),)

    def produce(self, *batches, version=13, acks=-1, **fields):
        """Build a request with one batch per partition, starting at partition 0."""
        make = _maker("produce", version)
        data = [make("PartitionProduceData", index=n, records=one) for n, one in enumerate(batches)]
        topics = self._topic(make, "TopicProduceData", partition_data=tuple(data))
        return make(
            "ProduceRequest", acks=acks, timeout=timedelta(seconds=30), topic_data=topics, **fields
        )

    def fetch(self, *offsets, version=17, wait_s=0, epoch=-1, each_max=1 << 20, **fields):
        """Build a request with one offset per partition, starting at partition 0."""
        make = _maker("fetch", version)
        shared = {"current_leader_epoch": epoch, "partition_max_bytes": each_max}
        asked = [
            make("FetchPartition", partition=number, fetch_offset=offset, **shared)
            for number, offset in enumerate(offsets)
        ]
        return make(
            "FetchRequest",
            max_wait=timedelta(seconds=wait_s),
            topics=self._topic(make, "FetchTopic", partitions=tuple(asked)),
            forgotten_topics_data=(),
            **{"min_bytes": 1, **fields},
        )

    def list_offsets(self, timestamp, version=10):
        make = _maker("list_offsets", version)
        asked = make("ListOffsetsPartition", partition_index=0, timestamp=timestamp)
        topics = self._topic(make, "ListOffsetsTopic", partitions=(asked,))
        fields = {"replica_id": -1, "isolation_level": 1, "timeout": timedelta(seconds=30)}
        return make("ListOffsetsRequest", topics=topics, **fields)

    def epoch_end(self, epoch):
        make = _maker("offset_for_leader_epoch", 4)
        asked = make("OffsetForLeaderPartition", partition=0, leader_epoch=epoch)
        topics = self._topic(make, "OffsetForLeaderTopic", partitions=(asked,))
        return make("OffsetForLeaderEpochRequest", topics=topics)


def results(response):
    """Return the partition results of the response to one of these requests."""
    [topic] = getattr(response, "responses", None) or response.topics
    return getattr(topic, "partitions", None) or topic.partition_responses


def ask(client, request):
    """The result of a request's only partition."""
    [result] = results(client.call(request))
    return result
