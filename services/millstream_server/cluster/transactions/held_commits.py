"""The reports of coordinators that hold back their commits. This module does no I/O."""

from collections.abc import Sequence

from millstream_metadata.image import OFFSETS_TOPIC, Image
from millstream_protocol.v1 import transaction_services_pb2 as pb


class HeldCommits:
    """``image`` has all partitions of the committed transactions."""

    def __init__(self, image: Image, responses: Sequence[pb.HoldCommitsResponse]) -> None:
        self.image = image
        self._unknown_ms = max((response.unknown_ms for response in responses), default=0)
        self._offsets_ms = max((response.offsets_ms for response in responses), default=0)
        self._by_partition: dict[tuple[bytes, int], int] = {}
        for response in responses:
            for commit in response.last_commits:
                key = commit.topic_id, commit.partition
                self._by_partition[key] = max(self._by_partition.get(key, 0), commit.time_ms)

    def last_commit_ms(self, topic_id: bytes, partition: int) -> int:
        """Return an upper bound for the time of the last commit with a partition, or 0."""
        topic = self.image.topics[topic_id]
        if topic.internal:
            return max(self._unknown_ms, self._offsets_ms) if topic.name == OFFSETS_TOPIC else 0
        return max(self._unknown_ms, self._by_partition.get((topic_id, partition), 0))
