"""Configuration of a node: all keys, each with its default and a description.

Keys have Kafka's names if the meaning is the same. Values come from flags, environment, file and
defaults, in this order. The origin of each value is kept, to be shown by
``millstream config show --effective``. The model is frozen; each service gets the part that it
needs.
"""

from collections.abc import Mapping
from typing import Any, Literal

from pydantic import BaseModel, ConfigDict, Field, field_validator, model_validator

from millstream_server.broker.otlp.templates import check_key_template, check_topic_template
from millstream_server.broker.replicas.config import BrokerConfig
from millstream_server.runtime.addresses import EVERYWHERE, is_loopback, join_address, split_address
from millstream_server.runtime.web.cors import checked_origin

Role = Literal["broker", "metadata", "coordinator"]
FlushMode = Literal["fsync", "page_cache"]
_BROKER_DEFAULTS = BrokerConfig()


def _key(name: str, default: Any, description: str, **limits: Any) -> Any:
    return Field(default, alias=name, description=description, **limits)


class NodeConfig(BaseModel):
    """The configuration of a node. Attribute names are the keys with underscores."""

    model_config = ConfigDict(frozen=True, extra="forbid", populate_by_name=False)

    node_id: int = _key("node.id", 1, "Id of the node, unique in the cluster.", ge=1, le=2**31 - 1)
    process_roles: tuple[Role, ...] = _key(
        "process.roles", ("broker", "metadata", "coordinator"), "Roles of this process."
    )
    data_dir: str = _key("data.dir", "millstream-data", "Folder for all data of the node.")
    listeners: str = _key(
        "listeners", "127.0.0.1:9092", "host:port of the gRPC port; port 0: any free port."
    )
    advertised_listeners: str = _key(
        "advertised.listeners",
        "",
        "host:port that clients and other nodes connect to; empty: as listeners.",
    )
    kafka_listener: str = _key(
        "kafka.listener",
        "",
        "host:port at which a broker or coordinator speaks Kafka's protocol; empty: none; port 0: "
        "any free port. Set it on all of them. Nodes with neither role ignore kafka.*.",
    )
    kafka_advertised_listener: str = _key(
        "kafka.advertised.listener",
        "",
        "host:port that Kafka clients connect to; empty: as kafka.listener, but with the host of "
        "advertised.listeners if both ports listen on the same host, or this one on all.",
    )
    kafka_max_connections: int = _key(
        "kafka.max.connections", 10_000, "Most connections to the Kafka port.", ge=1
    )
    kafka_request_max_bytes: int = _key(
        "kafka.request.max.bytes",
        100 * 1024 * 1024,
        "Largest request on the Kafka port, as Kafka's socket.request.max.bytes.",
        ge=64 * 1024,
        le=256 * 1024 * 1024,
    )
    kafka_connections_max_idle_ms: int = _key(
        "kafka.connections.max.idle.ms",
        600_000,
        "A connection to the Kafka port is closed if it is not used for this long.",
        ge=1,
    )
    admin_listener: str = _key(
        "admin.listener",
        "127.0.0.1:9644",
        "host:port of metrics and probes over plain HTTP; empty: none.",
    )
    plaintext_allow: bool = _key(
        "plaintext.allow",
        False,
        "Allow plaintext on addresses other than loopback: for the admin port, and without tls.* "
        "for the gRPC and Kafka ports, where anyone can then read and write.",
    )
    tls_certificate_file: str = _key(
        "tls.certificate.file",
        "",
        "The node's certificate chain, PEM. With all three tls.* keys set, the gRPC port, the "
        "Kafka port and all connections between nodes use mutual TLS, and clients need a "
        "certificate too.",
    )
    tls_key_file: str = _key(
        "tls.key.file", "", "The certificate's private key, PEM without a password."
    )
    tls_ca_file: str = _key(
        "tls.ca.file",
        "",
        "Certificates of the authorities that are trusted for nodes and clients, PEM. Those of the "
        "operating system are not trusted, so that no public authority can give access.",
    )
    reflection_enable: bool = _key(
        "reflection.enable", True, "Serve gRPC reflection, for command-line tools."
    )
    cors_allowed_origins: tuple[str, ...] = _key(
        "cors.allowed.origins",
        (),
        "Origins of the web pages that may call the node, each as scheme://host[:port]. They can "
        "do all that clients can. Empty: no page may.",
    )
    rack: str = _key("broker.rack", "", "Rack or zone of the node. Replicas are spread over racks.")
    controller_quorum_voters: tuple[str, ...] = _key(
        "controller.quorum.voters",
        (),
        "The metadata nodes as id@host:port; the same on every node. Empty: only this node.",
    )
    cluster_id: str = _key(
        "cluster.id",
        "",
        "Id of the cluster. Compared with the data folder, which gets it at the first start or "
        "from `millstream format`.",
    )

    auto_create_topics_enable: bool = _key(
        "auto.create.topics.enable", False, "Create missing topics when clients write to them."
    )
    num_partitions: int = _key(
        "num.partitions", 1, "Partitions of topics created without a number.", ge=1, le=10_000
    )
    default_replication_factor: int = _key(
        "default.replication.factor",
        0,
        "Replicas of topics created without a number; 0: three, or all brokers if fewer.",
        ge=0,
        le=1000,
    )
    offsets_topic_replication_factor: int = _key(
        "offsets.topic.replication.factor",
        0,
        "Replicas of the topic for committed offsets; 0: three, or all brokers if fewer.",
        ge=0,
        le=1000,
    )
    auto_leader_rebalance_enable: bool = _key(
        "auto.leader.rebalance.enable",
        True,
        "Move the leadership of partitions back to their preferred leaders.",
    )
    leader_imbalance_check_interval_seconds: int = _key(
        "leader.imbalance.check.interval.seconds",
        300,
        "How often leadership is moved back to preferred leaders.",
        ge=1,
        le=86_400,
    )
    offsets_topic_num_partitions: int = _key(
        "offsets.topic.num.partitions",
        16,
        "Partitions of the topic for committed offsets, which the group coordinators share. Cannot "
        "be changed once the topic exists.",
        ge=1,
        le=1000,
    )
    offsets_retention_minutes: int = _key(
        "offsets.retention.minutes",
        10_080,
        "How long the committed offsets of a group without members are kept.",
        ge=1,
    )
    offsets_retention_check_interval_ms: int = _key(
        "offsets.retention.check.interval.ms",
        600_000,
        "Time between looks for committed offsets that are too old.",
        ge=1,
    )
    group_empty_retention_ms: int = _key(
        "group.empty.retention.ms",
        0,
        "How long a group without members and committed offsets is kept at least. It is deleted "
        "at the first check of the offsets after that time.",
        ge=0,
    )
    flush_mode: FlushMode = _key(
        "flush.mode",
        "fsync",
        "Default for topics: fsync acknowledges an append when it is on the disks of the replicas, "
        "page_cache when it is in their memory.",
    )
    log_retention_ms: int = _key(
        "log.retention.ms", 604_800_000, "Default retention by time; -1: forever.", ge=-1
    )
    log_retention_bytes: int = _key(
        "log.retention.bytes",
        -1,
        "Default retention by size per partition; -1: no limit.",
        ge=-1,
    )
    log_retention_check_interval_ms: int = _key(
        "log.retention.check.interval.ms",
        30_000,
        "Time between looks for records that are too old or too many.",
        ge=1,
    )
    log_segment_bytes: int = _key(
        "log.segment.bytes",
        256 * 1024 * 1024,
        "Default size at which a segment is closed.",
        ge=64 * 1024,
        le=2**31 - 1,
    )
    log_roll_ms: int = _key(
        "log.roll.ms", 604_800_000, "Default age at which a segment is closed.", ge=1000
    )
    log_preallocate_bytes: int = _key(
        "log.preallocate.bytes",
        8 * 1024 * 1024,
        "Most disk space that is reserved for future records of a partition, which makes syncs "
        "cheaper. An open segment reserves as much as its size, but nothing below 64 KiB; 0: never "
        "reserve any.",
        ge=0,
        le=1024 * 1024 * 1024,
    )
    log_scrub_interval_ms: int = _key(
        "log.scrub.interval.ms",
        604_800_000,
        "How often all records on the disk are read and their checksums verified; -1: never.",
        ge=-1,
    )
    log_scrub_bytes_per_second: int = _key(
        "log.scrub.bytes.per.second",
        8 * 1024 * 1024,
        "How fast records are read for that.",
        ge=1024,
    )
    log_cleaner_backoff_ms: int = _key(
        "log.cleaner.backoff.ms",
        15_000,
        "How often partitions with cleanup.policy=compact are looked at for compaction.",
        ge=100,
    )
    log_cleaner_dedupe_buffer_size: int = _key(
        "log.cleaner.dedupe.buffer.size",
        100 * 1024 * 1024,
        "Most memory in which compaction notes keys, at some 200 bytes each. A partition with more "
        "keys is compacted in several rounds, each of which reads all of it.",
        ge=1024 * 1024,
    )
    message_max_bytes: int = _key(
        "message.max.bytes",
        1024 * 1024,
        "Default for the largest record.",
        ge=1024,
        le=15 * 1024 * 1024,
    )
    request_max_bytes: int = _key(
        "request.max.bytes",
        15 * 1024 * 1024,
        "Largest request on the gRPC port.",
        ge=64 * 1024,
        le=15 * 1024 * 1024,
    )

    broker_session_timeout_ms: int = _key(
        "broker.session.timeout.ms",
        3000,
        "A broker or coordinator is fenced if the controller gets no heartbeat for this long.",
        ge=500,
        le=300_000,
    )
    broker_heartbeat_interval_ms: int = _key(
        "broker.heartbeat.interval.ms",
        500,
        "How often brokers and coordinators send heartbeats.",
        ge=50,
        le=60_000,
    )
    replica_lag_time_max_ms: int = _key(
        "replica.lag.time.max.ms",
        10_000,
        "How long a follower may lag behind its leader before it leaves the in-sync replicas.",
        ge=500,
        le=3_600_000,
    )
    group_session_timeout_ms: int = _key(
        "group.session.timeout.ms",
        45_000,
        "A group member is fenced if it sends no heartbeat for this long. Members can request "
        "another value.",
        ge=500,
    )
    group_heartbeat_interval_ms: int = _key(
        "group.heartbeat.interval.ms",
        3000,
        "How often group members send heartbeats. Kafka clients with group.protocol=consumer may "
        "be told to send them more often.",
        ge=50,
    )
    raft_election_timeout_ms: int = _key(
        "raft.election.timeout.ms",
        300,
        "Shortest time without a message from the Raft leader before an election; the longest is "
        "twice that.",
        ge=100,
        le=60_000,
    )
    raft_snapshot_entries: int = _key(
        "raft.snapshot.entries",
        5_000,
        "Entries of the Raft log after which a metadata node writes a snapshot and trims the log.",
        ge=10,
        le=1_000_000,
    )
    ready_timeout_ms: int = _key(
        "ready.timeout.ms",
        1_800_000,
        "How long a starting node may wait until its replicas are in sync and its groups are "
        "loaded. Then it reports that it is ready anyway. A rolling restart waits for that.",
        ge=0,
        le=86_400_000,
    )
    shutdown_timeout_ms: int = _key(
        "shutdown.timeout.ms",
        30_000,
        "Longest time for a graceful shutdown. For up to half of it, a broker waits until its "
        "partitions have min.insync.replicas in-sync replicas on other nodes.",
        ge=1000,
    )

    metrics_level: Literal["cluster", "topic", "partition"] = _key(
        "metrics.level",
        "partition",
        "Most detailed labels of the broker's metrics. With many partitions, less detail is "
        "cheaper.",
    )
    otlp_logs_topic: str = _key(
        "otlp.logs.topic",
        _BROKER_DEFAULTS.otlp_logs_topic,
        "Topic for logs that OpenTelemetry sends. {NAME} stands for an attribute of their "
        "resource, as in logs.{service.name}. Empty: they are refused.",
    )
    otlp_logs_key: str = _key(
        "otlp.logs.key",
        _BROKER_DEFAULTS.otlp_logs_key,
        "Key of these records, with {NAME} as above. Records with the same key stay in order. "
        "Empty: no key.",
    )
    log_format: Literal["auto", "json", "console"] = _key(
        "log.format", "auto", "Format of the log lines on stderr."
    )
    log_level: Literal["debug", "info", "warning", "error"] = _key(
        "log.level", "info", "Least severe log lines written."
    )

    @field_validator(
        "process_roles", "controller_quorum_voters", "cors_allowed_origins", mode="before"
    )
    @classmethod
    def _split_list(cls, value: object) -> object:
        if isinstance(value, str):
            return tuple(part.strip() for part in value.split(",") if part.strip())
        return value

    @field_validator(
        "listeners",
        "advertised_listeners",
        "admin_listener",
        "kafka_listener",
        "kafka_advertised_listener",
    )
    @classmethod
    def _check_address(cls, value: str) -> str:
        if value:
            split_address(value)
        return value

    _check_otlp_topic = field_validator("otlp_logs_topic")(check_topic_template)
    _check_otlp_key = field_validator("otlp_logs_key")(check_key_template)

    @field_validator("cors_allowed_origins")
    @classmethod
    def _check_origins(cls, value: tuple[str, ...]) -> tuple[str, ...]:
        return tuple(map(checked_origin, value))

    @model_validator(mode="after")
    def _check_together(self) -> "NodeConfig":
        if not self.process_roles:
            raise ValueError(
                "process.roles is empty: name at least one of broker, metadata, coordinator"
            )
        self._check_plaintext()
        if self.broker_heartbeat_interval_ms * 2 > self.broker_session_timeout_ms:
            raise ValueError(
                "broker.heartbeat.interval.ms must be at most half of broker.session.timeout.ms, "
                "or one lost heartbeat fences the node"
            )
        if "metadata" in self.process_roles and self.voters and self.node_id not in self.voters:
            raise ValueError(
                f"node {self.node_id} has the role metadata but is not in controller.quorum.voters"
            )
        if "metadata" not in self.process_roles and not self.voters:
            raise ValueError(
                "set controller.quorum.voters: nodes without the role metadata need it"
            )
        if self.message_max_bytes > self.request_max_bytes:
            raise ValueError("message.max.bytes must not exceed request.max.bytes")
        return self

    def _check_plaintext(self) -> None:
        tls = (self.tls_certificate_file, self.tls_key_file, self.tls_ca_file)
        if any(tls) and not all(tls):
            raise ValueError(
                "set all of tls.certificate.file, tls.key.file and tls.ca.file, or none of them"
            )
        if self.plaintext_allow:
            return
        listeners = {"listeners": self.listeners}
        if self.speaks_kafka:
            listeners["kafka.listener"] = self.kafka_listener
        for key, address in listeners.items():
            if not self.has_tls and not is_loopback(split_address(address)[0]):
                raise ValueError(
                    f"{key} {address} is not a loopback address: set tls.*, or "
                    "plaintext.allow=true if everyone in that network may read and write"
                )
        if self.admin_listener and not is_loopback(split_address(self.admin_listener)[0]):
            raise ValueError(
                f"admin.listener {self.admin_listener} is not a loopback address, and is always "
                "plaintext: set plaintext.allow=true if everyone in that network may read metrics"
            )

    @property
    def has_tls(self) -> bool:
        """True if connections to the node use TLS."""
        return bool(self.tls_certificate_file)

    @property
    def speaks_kafka(self) -> bool:
        """True if the node opens ``kafka.listener``."""
        return bool(self.kafka_listener) and set(self.process_roles) != {"metadata"}

    def kafka_address(self, bound_port: int) -> tuple[str, int]:
        """Host and port that Kafka clients connect to, given the port that the listener got."""
        if self.kafka_advertised_listener:
            host, port = split_address(self.kafka_advertised_listener)
            return host, port or bound_port
        host, _ = split_address(self.kafka_listener)
        if self.advertised_listeners and host in {*EVERYWHERE, split_address(self.listeners)[0]}:
            host, _ = split_address(self.advertised_listeners)
        return host, bound_port

    @property
    def voters(self) -> Mapping[int, str]:
        """The metadata nodes: address by node id. Raises ValueError if an entry is malformed."""
        out: dict[int, str] = {}
        for entry in self.controller_quorum_voters:
            node_id, at, address = entry.partition("@")
            if not at or not node_id.isdigit():
                raise ValueError(f"controller.quorum.voters: {entry!r} is not id@host:port")
            out[int(node_id)] = join_address(*split_address(address))
        return out
