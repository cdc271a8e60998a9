"""Configuration of a node's connection to its cluster."""

from msgspec import Struct, field

from millstream_metadata.topics import topic_config
from millstream_protocol.errors import ServiceError
from millstream_server.runtime.text.log_topics import LogTopics


class NodeSetting(Struct, frozen=True):
    """The value of one setting of a node."""

    value: bool | int | str
    is_default: bool
    documentation: str


class ClusterConfig(Struct, frozen=True):
    """How a node follows the image, keeps its session and serves the public metadata service."""

    # Time without a heartbeat after which the controller may fence this node
    # (broker.session.timeout.ms).
    session_timeout_ms: int = 3_000
    # Reported to the controller, which does not raise the metadata version above it
    # (metadata.version.max); 0: no limit.
    metadata_version_max: int = 0
    # Shortest and longest pause before a reconnect. The pause doubles in between, with jitter, so
    # that the nodes of a cluster do not all reconnect at the same time.
    reconnect_ms_min: int = 50
    reconnect_ms_max: int = 1_000
    # The timeout for a connection attempt, or for the response to one call.
    call_timeout_ms: int = 5_000
    # The timeout for one attempt of a write or a read barrier. A controller that hangs or is
    # partitioned never responds, and the request id makes a retry safe.
    try_timeout_ms: int = 2_000
    # How long the followed metadata node may be silent, or lag behind the version that the
    # controller reports, before this node switches to another metadata node. Shorter pauses are
    # normal. The value is capped at a third of the session timeout, which leaves time for another
    # attempt within the session.
    image_age_ms_max: int = 1_000
    # Longest time for a write or a barrier with all retries, unless the caller sets a timeout.
    request_timeout_ms: int = 30_000
    # How long a call from a client without an SDK waits for its group's coordinator.
    coordinator_wait_ms: int = 5_000
    # The maximum number of callers that may wait for a version of the image.
    version_waiters_max: int = 10_000
    # Number of this node's own request sessions. They are for writes whose callers gave no request
    # id, and also limit how many such writes run at the same time.
    request_sessions_max: int = 4
    # Largest image accepted, in case a peer never stops sending.
    image_bytes_max: int = 512 * 1024 * 1024
    # The maximum number of clients that may watch the cluster through this node, and of topics that
    # one watch may name.
    watches_max: int = 5_000
    watch_topics_max: int = 10_000
    # Changes within this time are sent to each watching client in one message.
    watch_gather_ms: int = 10
    # The cluster's defaults for topic configurations, as set on the metadata nodes. Only used to
    # describe topics.
    topic_configs: dict[str, str] = field(default_factory=dict)
    # The retention settings of this node's roles, by name. The cluster may apply higher values.
    retention: dict[str, int] = field(default_factory=dict)
    # The node's log.retention.ms, if an operator has set it.
    chosen_retention_ms: int | None = None
    # Whether a missing topic is created on first use (auto.create.topics.enable).
    auto_create_topics: bool = False
    # Whether the first topic needs a policy to exist (policies.await.enable).
    awaits_policies: bool = False
    # The topics that hold logs, and whether a write creates them regardless of the above.
    log_topics: LogTopics = field(default_factory=LogTopics)
    # The part of this node's configuration that clients may read, by key.
    node_settings: dict[str, NodeSetting] = field(default_factory=dict)
    # Only used to describe a node that has no log directory.
    data_dir: str = ""

    @property
    def image_timeout_ms(self) -> int:
        """``image_age_ms_max``, limited to a third of the session timeout."""
        return min(self.image_age_ms_max, self.session_timeout_ms // 3)

    def validate(self) -> None:
        """Raise a ValueError that names the invalid field."""
        if self.session_timeout_ms < 500:
            raise ValueError("session_timeout_ms is below 500")
        if not 0 < self.reconnect_ms_min <= self.reconnect_ms_max:
            raise ValueError("reconnect_ms_min is not between 1 and reconnect_ms_max")
        if self.request_sessions_max < 1:
            raise ValueError("request_sessions_max is below 1")
        try:
            topic_config.validate(self.topic_configs)
        except ServiceError as error:
            raise ValueError(f"topic_configs: {error.message}") from None
