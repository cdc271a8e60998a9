"""Executes requests about the archive on an image with two brokers."""

from millstream_metadata.decisions.decision import ClusterDefaults
from millstream_metadata.image_codec import decode_image, encode_image
from millstream_metadata.metadata_version import OLDEST_VERSION
from millstream_metadata.topics.topic_config import settings
from millstream_protocol.v1.controller_service_pb2 import ExecuteRequest
from tests.fakes import metadata_images as images
from tests.fakes.metadata_requests import NEW_TOPIC_ID, execute


def commit_of(sequence=1, previous_head="", resumes=False, **fields):
    """Return an ``ArchivePointerCommit`` for the topic, as a dictionary."""
    pointer = {"topic_id": NEW_TOPIC_ID, "head": f"head-{sequence}", "sequence": sequence}
    pointer |= {"end_offset": 10 * sequence, "segment_count": sequence, **fields}
    return {"pointer": pointer, "previous_head": previous_head, "resumes": resumes}


class ArchiveMetadata:
    """Has at most one topic. After each request, it checks that a snapshot preserves the image."""

    def __init__(self, *, has_archive=False, version=OLDEST_VERSION):
        image = images.image_with(1, 2)
        self.image = images.after(image, images.raise_version(image, version))
        self._defaults = ClusterDefaults(
            auto_create_topics=True, has_archive=has_archive, is_log_topic="logs".__eq__
        )

    @property
    def topic(self):
        return self.image.topics[NEW_TOPIC_ID]

    @property
    def settings(self):
        return settings(self.topic.configs, {})

    def execute(self, **request):
        self.image, reply = execute(self.image, ExecuteRequest(**request), defaults=self._defaults)
        assert decode_image(encode_image(self.image)) == self.image
        return reply

    def bind(self, archive_id="a1"):
        self.execute(bind_archive={"archive_id": archive_id})
        return self

    def create(self, name="logs", configs=None):
        """Create the topic with two partitions that node 1 leads."""
        request = {"name": name, "partition_count": 2, "replication_factor": 2, "configs": configs}
        assignments = [{"replica_ids": [1, 2]}] * 2
        self.execute(create_assigned_topic={"request": request, "assignments": assignments})
        return self

    def alter(self, configs, unset=()):
        self.execute(alter_configs={"topic": self.topic.name, "set": configs, "unset": unset})

    def commit(self, *commits, node_id=1):
        """Return the reason of each rejection, or an empty string."""
        reply = self.execute(commit_archive_pointers={"node_id": node_id, "commits": commits})
        return [result.reason for result in reply.archive_commits]
