"""Configuration of the metadata service."""

from msgspec import Struct, field

from millstream_metadata.decisions.decision import ClusterDefaults
from millstream_metadata.topics import topic_config
from millstream_protocol.errors import ServiceError


class RestoreConfig(Struct, frozen=True):
    """The backup that an empty cluster imports: the settings restore.* and archive.*."""

    url: str = ""
    backup: str = ""
    brokers: int = 0
    endpoint: str = ""
    region: str = ""


class MetadataConfig(Struct, frozen=True):
    """Settings of a metadata node. They should be the same on all metadata nodes of a cluster."""

    # The configured metadata nodes, as (node id, "host:port").
    voters: tuple[tuple[int, str], ...]
    # Time without a heartbeat after which a node is fenced, unless its registration asks for
    # another one. A longer timeout delays failover; a shorter one fences nodes during garbage
    # collection.
    session_timeout_ms: int = 3_000
    # Limits for the session timeout that a registration asks for.
    session_timeout_min_ms: int = 500
    session_timeout_max_ms: int = 300_000
    # Sent to the nodes. Several heartbeats must fit into a session, or one lost heartbeat fences
    # the node.
    heartbeat_interval_ms: int = 500
    # How long a heartbeat may wait for others, so that one round trip to the quorum acknowledges
    # all of them. Each round costs a sync of the journal. Nodes count their session from the send.
    heartbeat_gather_ms: int = 100
    # The outcome of a proposal that is not committed within this time is unknown.
    proposal_timeout_ms: int = 5_000
    # How long a change of the quorum waits for the members to acknowledge a new entry.
    member_response_ms: int = 3_000
    # How often a write is decided again because the image changed before its commit.
    conflict_retries_max: int = 10
    # Most writes that may wait for their decision; more are rejected with THROTTLED.
    executes_pending_max: int = 1_000
    # Request sessions expire after being idle for this long. Clients are promised an hour.
    request_session_idle_ms: int = 3_600_000
    # The maximum number of nodes that follow the image on one metadata node.
    watchers_max: int = 2_000
    # A follower with more unsent bytes than this is dropped; it reconnects and gets a snapshot.
    watcher_queue_bytes_max: int = 16 * 1024 * 1024
    # Size of the pieces in which a snapshot is sent; far below the limit of a gRPC message.
    snapshot_chunk_bytes: int = 1024 * 1024
    # How often an idle watch sends a pulse (a keepalive message). Several pulses must fit into the
    # time after which followers switch to another node.
    watch_pulse_ms: int = 250
    # A live node finds a new controller within this time. Nodes that take longer are suspected.
    reconnect_grace_ms: int = 500
    # How often a node with a broken session is probed, and how long each probe may take.
    probe_interval_ms: int = 100
    probe_timeout_ms: int = 300
    # Whether leadership returns to the preferred leaders (auto.leader.rebalance.enable), which is
    # checked every ``leader_imbalance_check_interval_ms``.
    auto_leader_rebalance: bool = True
    # How often leadership is moved away from brokers that cannot append or use the archive.
    impaired_leader_interval_ms: int = 500
    leader_imbalance_check_interval_ms: int = 300_000
    # After this time, a handover completes without its leader's report. It is longer than a leader
    # waits for its followers, and shorter than a stopping broker waits for its drain.
    handover_timeout_ms: int = 7_000
    handover_check_interval_ms: int = 500
    # How often partitions are moved away from decommissioned brokers, and how many partitions of
    # the cluster may move at a time: moving all at once would leave clients no network bandwidth.
    decommission_interval_ms: int = 1_000
    decommission_partitions_max: int = 50
    # The controller does not raise the metadata version above this (metadata.version.max); 0: no
    # limit. Until the cluster has the latest version, it checks the members at this interval.
    metadata_version_max: int = 0
    metadata_version_check_interval_ms: int = 500
    # Before it raises a version below the oldest one, a controller waits this long for running
    # nodes of an older release to reconnect.
    old_nodes_wait_ms: int = 5_000
    # Values for what requests leave unset.
    defaults: ClusterDefaults = field(default_factory=ClusterDefaults)
    restore: RestoreConfig = field(default_factory=RestoreConfig)

    def validate(self) -> None:
        """Raise a ValueError that names the invalid field."""
        if not self.voters or len({node_id for node_id, _ in self.voters}) != len(self.voters):
            raise ValueError("voters is empty or names a node twice")
        if not (
            0
            < self.session_timeout_min_ms
            <= self.session_timeout_ms
            <= self.session_timeout_max_ms
        ):
            raise ValueError("session_timeout_ms is not within its limits")
        if self.heartbeat_interval_ms * 2 > self.session_timeout_ms:
            raise ValueError("heartbeat_interval_ms is more than half of session_timeout_ms")
        if not 0 < self.snapshot_chunk_bytes <= 8 * 1024 * 1024:
            raise ValueError("snapshot_chunk_bytes is not between 1 and 8388608")
        try:
            topic_config.validate(self.defaults.topic_configs)
        except ServiceError as error:
            raise ValueError(f"defaults.topic_configs: {error.message}") from None
