"""The defaults that ``decide`` uses, and its result."""

from collections.abc import Callable, Mapping
from typing import Any

from msgspec import Struct, field

from millstream_metadata.topics.key_hash import MURMUR2
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_protocol.v1 import metadata_command_pb2 as command_pb


class ClusterDefaults(Struct, frozen=True):
    """Defaults and limits for requests, from the configuration of the metadata nodes."""

    # The default number of partitions of a topic (num.partitions).
    partition_count: int = 1
    # The default replication factor of topics (default.replication.factor) and of
    # __consumer_offsets (offsets.topic.replication.factor). 0 means three, or the number of brokers
    # if there are fewer.
    replication_factor: int = 0
    offsets_topic_replication_factor: int = 0
    # Shards of the group coordinators (offsets.topic.num.partitions); fixed once in use.
    offsets_topic_partition_count: int = 16
    # The maximum number of partitions per topic and per cluster. Every node holds the image in
    # memory.
    topic_partition_count_max: int = 10_000
    partition_count_max: int = 50_000
    # Whether a write to an unknown topic may create it (auto.create.topics.enable).
    auto_create_topics: bool = False
    # The same for log topics only (auto.create.log.topics.enable).
    auto_create_log_topics: bool = False
    # The hash of a new topic's keys (default.key.partitioner).
    key_partitioner: str = MURMUR2
    # Topic configuration for topics that do not set their own.
    topic_configs: Mapping[str, str] = field(default_factory=dict)
    # Whether archive.url is set. Topics may be created before a broker binds the cluster to it.
    has_archive: bool = False
    # Whether restore.from is set.
    restores: bool = False
    # Whether a name belongs to a log topic (log.topics).
    is_log_topic: Callable[[str], bool] = lambda name: False


class Decision(Struct, frozen=True):
    """The commands to commit, and the reply to send after the commit. Without commands, the reply
    is already complete."""

    reply: pb.ExecuteResponse
    commands: tuple[command_pb.MetadataCommand, ...] = ()
    # A ``millstream.v1.RequestId``, or None.
    request_id: Any = None
