"""Converts the node's configuration to the settings of each service. This module does no I/O."""

from millstream_metadata.decisions.decision import ClusterDefaults
from millstream_metadata.default_retention import (
    LOG_RETENTION_BYTES,
    LOG_RETENTION_MS,
    OFFSETS_RETENTION_MINUTES,
    SETTING_ROLES,
)
from millstream_metadata.security.log_topics import DEFAULT_TRACE_TOPIC
from millstream_raft.raft_config import RaftConfig
from millstream_server.alerts.evaluator.config import AlertConfig
from millstream_server.broker.resources.config import ArchiveConfig, BrokerConfig
from millstream_server.cluster.config import ClusterConfig, NodeSetting
from millstream_server.coordinator.groups.state.config import CoordinatorConfig
from millstream_server.coordinator.transactions.config import TransactionConfig
from millstream_server.logs.ingestion.otlp.trace_topic import TraceTopic
from millstream_server.logs.ingestion.templates import all_patterns_of, patterns_of
from millstream_server.metadata.config import MetadataConfig, RestoreConfig
from millstream_server.node.config.listeners import Listener
from millstream_server.node.config.model import NodeConfig, origin_of
from millstream_server.queues.state.settings import QueueConfig, QueueSettings
from millstream_server.runtime.network.tls import TlsFiles
from millstream_server.runtime.network.tls_principals import PrincipalMapping
from millstream_server.runtime.text.log_topics import LogTopics
from millstream_server.runtime.web.console_origins import ConsoleOrigins
from millstream_server.security.config import JwtConfig, SecurityConfig, SingleSignOnConfig
from millstream_server.storage.compaction.newest_keys import ENTRY_BYTES
from millstream_server.storage.model.config import LogConfig

# Heartbeats of a Raft leader during the shortest election timeout.
_HEARTBEATS_PER_ELECTION_TIMEOUT = 4
# With more logs than this, some logs open their file for each append, which takes about 20 µs.
_LOG_FILES_OPEN_MAX = 4_000
# The default number of search workers on a large machine. On a small one, they leave a processor
# free, because even low-priority work on all processors delays the producers' syncs.
_SEARCH_WORKERS_MAX = 4
# The event loop cannot keep more conversion workers busy. There are at least two, so that one huge
# record does not delay other senders.
_CONVERSION_WORKERS_MAX = 4
# The topics of Loki's pushes and tenants, and of the logging handlers.
_PUSHED_TOPICS = ("logs", "logs.*")
# The prefixes of the settings that clients may read. They cover topics and groups, and exclude
# paths.
_SHOWN_KEYS = (
    "auto.",
    "broker.",
    "default.",
    "flush.",
    "group.",
    "kafka.",
    "log.",
    "message.",
    "node.",
    "num.",
    "offsets.",
    "replica.",
    "request.",
)


def topic_configs(config: NodeConfig) -> dict[str, str]:
    """Topic configuration for topics that do not set their own."""
    return {
        "flush.mode": config.flush_mode,
        "retention.ms": str(config.log_retention_ms),
        "retention.bytes": str(config.log_retention_bytes),
        "local.retention.ms": str(config.log_local_retention_ms),
        "local.retention.bytes": str(config.log_local_retention_bytes),
        "segment.bytes": str(config.log_segment_bytes),
        "segment.ms": str(config.log_roll_ms),
        "max.message.bytes": str(config.message_max_bytes),
    }


def tls_files(config: NodeConfig) -> TlsFiles | None:
    """Paths of the files with which the node connects to other nodes; None without TLS."""
    return listener_tls_files(config.all_listeners[0])


def listener_tls_files(listener: Listener) -> TlsFiles | None:
    """Paths of a listener's TLS files; None without TLS."""
    if not listener.has_tls:
        return None
    return TlsFiles(
        listener.tls_certificate_file,
        listener.tls_key_file,
        listener.tls_ca_file,
        client_certificate_optional=listener.tls_client_auth == "optional",
    )


def syslog_tls_files(config: NodeConfig) -> TlsFiles:
    """Paths of the TLS files of ``syslog.tls.listener``, by default those of the first listener."""
    node = listener_tls_files(config.all_listeners[0]) or TlsFiles("", "", "", True)
    return TlsFiles(
        config.syslog_tls_certificate_file or node.certificate,
        config.syslog_tls_key_file or node.key,
        config.syslog_tls_ca_file or node.ca,
        node.client_certificate_optional and not config.syslog_tls_ca_file,
    )


def security_config(
    config: NodeConfig, admin_token_hash: bytes, decoy_key: bytes
) -> SecurityConfig:
    """Settings of authentication and authorization."""
    return SecurityConfig(
        authorization_mode=config.authorization_mode,
        super_users=frozenset(config.super_users),
        admin_token_hash=admin_token_hash,
        decoy_key=decoy_key,
        single_sign_on=bool(config.sso_client_id),
        issuer=config.jwt_issuer,
        syslog_user=config.syslog_user,
        groups_lifetime_ms=config.jwt_groups_lifetime_ms,
        log_topics=log_topics(config).patterns,
        principal_mapping=PrincipalMapping(
            config.tls_principal_mapping_rules, checks_names=config.authenticates
        ),
    )


def jwt_config(config: NodeConfig) -> JwtConfig:
    """Settings of JWT logins."""
    return JwtConfig(
        issuer=config.jwt_issuer,
        audience=config.jwt_audience,
        principal_claim=config.jwt_principal_claim,
        groups_claim=config.jwt_groups_claim,
        groups_required=config.jwt_groups_required,
        jwks_url=config.jwt_jwks_url,
        jwks_file=config.jwt_jwks_file,
        jwks_ca_file=config.jwt_jwks_ca_file,
        jwks_refresh_ms=config.jwt_jwks_refresh_ms,
        needs_verified_email=bool(config.sso_client_id) and config.jwt_principal_claim == "email",
    )


def single_sign_on_config(config: NodeConfig) -> SingleSignOnConfig:
    """Settings of logins at the identity provider."""
    return SingleSignOnConfig(
        jwt=jwt_config(config),
        client_id=config.sso_client_id,
        client_secret_file=config.sso_client_secret_file,
        # Providers document scopes as a list with spaces.
        scopes=tuple(dict.fromkeys(["openid", *" ".join(config.sso_scopes).split()])),
        session_ms=config.sso_session_ms,
        node_id=config.node_id,
        serves_console=config.serves_console,
        console_url=_console_url(config),
        console_origins=_listed_origins(config),
    )


def metadata_config(
    config: NodeConfig, voters: tuple[tuple[int, str], ...], topics: LogTopics
) -> MetadataConfig:
    """Settings of the metadata service."""
    return MetadataConfig(
        voters=voters,
        session_timeout_ms=config.broker_session_timeout_ms,
        heartbeat_interval_ms=config.broker_heartbeat_interval_ms,
        auto_leader_rebalance=config.auto_leader_rebalance_enable,
        leader_imbalance_check_interval_ms=config.leader_imbalance_check_interval_seconds * 1000,
        metadata_version_max=config.metadata_version_max,
        restore=RestoreConfig(
            url=config.restore_from,
            backup=config.restore_backup,
            brokers=config.restore_brokers,
            endpoint=config.archive_endpoint,
            region=config.archive_region,
        ),
        defaults=ClusterDefaults(
            partition_count=config.num_partitions,
            replication_factor=config.default_replication_factor,
            offsets_topic_replication_factor=config.offsets_topic_replication_factor,
            offsets_topic_partition_count=config.offsets_topic_num_partitions,
            auto_create_topics=config.auto_create_topics_enable,
            auto_create_log_topics=config.auto_create_log_topics_enable,
            key_partitioner=config.default_key_partitioner,
            topic_configs=topic_configs(config),
            restores=bool(config.restore_from),
            has_archive=bool(config.archive_url),
            is_log_topic=topics.includes,
        ),
    )


def raft_config(config: NodeConfig) -> RaftConfig:
    """Settings of the metadata quorum."""
    shortest = config.raft_election_timeout_ms
    return RaftConfig(
        heartbeat_interval_ms=shortest // _HEARTBEATS_PER_ELECTION_TIMEOUT,
        election_timeout_min_ms=shortest,
        election_timeout_max_ms=2 * shortest,
        leader_fallback_ms=max(1000, 3 * shortest),
        snapshot_entries=config.raft_snapshot_entries,
    )


def cluster_config(config: NodeConfig, topics: LogTopics) -> ClusterConfig:
    """Settings of the node's view of its cluster."""
    retention = {
        LOG_RETENTION_BYTES: config.log_retention_bytes,
        LOG_RETENTION_MS: config.log_retention_ms,
        OFFSETS_RETENTION_MINUTES: config.offsets_retention_minutes,
    }
    roles = config.process_roles
    return ClusterConfig(
        session_timeout_ms=config.broker_session_timeout_ms,
        metadata_version_max=config.metadata_version_max,
        topic_configs=topic_configs(config),
        retention={name: retention[name] for name, role in SETTING_ROLES.items() if role in roles},
        chosen_retention_ms=(
            config.log_retention_ms if "log_retention_ms" in config.model_fields_set else None
        ),
        auto_create_topics=config.auto_create_topics_enable,
        awaits_policies=config.policies_await_enable,
        log_topics=topics,
        node_settings=_node_settings(config),
        data_dir=config.data_dir,
    )


def log_topics(config: NodeConfig, *, stores_spans_by_default: bool = False) -> LogTopics:
    """The log topics, including those that the node's own receivers write to."""
    logs = [config.otlp_logs_topic, config.syslog_topic]
    traces = [trace_topic(config).configured or ""]
    if stores_spans_by_default:
        traces.append(DEFAULT_TRACE_TOPIC)
    patterns = [*config.log_topics, *patterns_of(*logs, *traces)]
    # This includes nodes without a syslog port, because the controller creates the topic.
    if config.receives_syslog or "syslog_topic" in config.model_fields_set:
        patterns.append(config.syslog_topic)
    # A pattern of spans without a fixed word may match any topic of logs.
    is_specific = patterns_of(*traces) == all_patterns_of(*traces)
    return LogTopics(
        tuple(dict.fromkeys(patterns)),
        config.auto_create_log_topics_enable,
        trace_patterns=tuple(dict.fromkeys(all_patterns_of(*traces))),
        mixed_patterns=(*_PUSHED_TOPICS, *all_patterns_of(*logs)) if is_specific else ("*",),
    )


def trace_topic(config: NodeConfig) -> TraceTopic:
    """The settings that decide whether and where the broker stores spans."""
    return TraceTopic(
        config.otlp_traces_topic if "otlp_traces_topic" in config.model_fields_set else None,
        config.otlp_logs_topic,
    )


def _node_settings(config: NodeConfig) -> dict[str, NodeSetting]:
    values = {**dict(config), "log_topics": ",".join(config.log_topics)}
    return {
        key.alias: NodeSetting(
            values[name], name not in config.model_fields_set, key.description or ""
        )
        for name, key in NodeConfig.model_fields.items()
        if key.alias and key.alias.startswith(_SHOWN_KEYS)
    }


def broker_config(
    config: NodeConfig, topics: LogTopics, descriptor_limit: int, processors: int, memory_bytes: int
) -> BrokerConfig:
    """Settings of the broker. ``descriptor_limit`` is the process's limit of file descriptors."""
    return BrokerConfig(
        log_files_open_max=max(1, min(_LOG_FILES_OPEN_MAX, descriptor_limit // 4)),
        auto_create_topics=config.auto_create_topics_enable,
        request_bytes_max=config.request_max_bytes,
        topic_defaults=topic_configs(config),
        log_topics=topics,
        otlp_logs_patterns=tuple(all_patterns_of(config.otlp_logs_topic)),
        replica_lag_time_ms_max=config.replica_lag_time_max_ms,
        retention_interval_ms=config.log_retention_check_interval_ms,
        disk_bytes_max=max(0, config.log_retention_disk_bytes) or None,
        disk_percent_max=max(0, config.log_retention_disk_percent) or None,
        scrub_interval_ms=max(1000, config.log_scrub_interval_ms)
        if config.log_scrub_interval_ms > 0
        else None,
        scrub_bytes_per_s=config.log_scrub_bytes_per_second,
        compaction_interval_ms=config.log_cleaner_backoff_ms,
        compaction_keys_max=config.log_cleaner_dedupe_buffer_size // ENTRY_BYTES,
        seal_bytes=config.log_seal_bytes,
        seal_ms=config.log_seal_ms,
        seal_file_bytes=config.log_seal_file_bytes,
        seal_niceness=config.log_seal_niceness,
        seal_workers_max=config.log_seal_workers,
        processors=processors,
        memory_bytes=memory_bytes,
        archive=ArchiveConfig(
            url=config.archive_url,
            endpoint=config.archive_endpoint,
            region=config.archive_region,
            cache_bytes=config.archive_cache_bytes,
            upload_ms=config.archive_upload_ms,
            delete_delay_ms=config.archive_delete_delay_ms,
            backup_interval_ms=config.backup_interval_ms,
            backup_overdue_ms=config.backup_overdue_ms,
            backup_retention_ms=config.backup_retention_ms,
        ),
        conversion_workers=max(2, min(_CONVERSION_WORKERS_MAX, processors)),
        search_workers=config.search_workers or max(1, min(_SEARCH_WORKERS_MAX, processors - 1)),
        searches_max=config.search_max_concurrent,
        metrics_level=config.metrics_level,
        log_defaults=LogConfig(preallocate_bytes=config.log_preallocate_bytes),
    )


def coordinator_config(config: NodeConfig) -> CoordinatorConfig:
    """Settings of the group coordinator."""
    return CoordinatorConfig(
        session_timeout_ms=config.group_session_timeout_ms,
        heartbeat_interval_ms=config.group_heartbeat_interval_ms,
        stuck_timeout_ms=config.group_stuck_timeout_ms,
        lag_interval_ms=min(
            CoordinatorConfig().lag_interval_ms, config.group_stuck_timeout_ms // 10
        ),
        offsets_retention_minutes=config.offsets_retention_minutes,
        is_offsets_retention_explicit="offsets_retention_minutes" in config.model_fields_set,
        empty_group_retention_ms=config.group_empty_retention_ms,
        expiry_interval_ms=config.offsets_retention_check_interval_ms,
        record_bytes_max=config.message_max_bytes,
        transactions=TransactionConfig(
            timeout_ms_max=config.transaction_max_timeout_ms,
            id_expiration_ms=config.transactional_id_expiration_ms,
            record_bytes_max=config.message_max_bytes,
        ),
    )


def queue_config(config: NodeConfig) -> QueueConfig:
    """Settings of queues."""
    return QueueConfig(
        metrics_level=config.metrics_level,
        defaults=QueueSettings(
            delivery_count_limit=config.group_share_delivery_count_limit,
            heartbeat_interval_ms=config.group_share_heartbeat_interval_ms,
            locks_max=config.group_share_partition_max_record_locks,
            has_fixed_locks="group_share_partition_max_record_locks" in config.model_fields_set,
            lock_duration_ms=config.group_share_record_lock_duration_ms,
            session_timeout_ms=config.group_share_session_timeout_ms,
        ),
        members_max=config.group_share_max_size,
    )


def console_origins(config: NodeConfig, listener: Listener) -> ConsoleOrigins:
    """The addresses at which browsers may use the console on a listener's gRPC port."""
    assert listener.grpc is not None
    scheme = "https" if listener.has_tls else "http"
    return ConsoleOrigins(scheme, listener.grpc.advertised.host.lower(), _listed_origins(config))


def _listed_origins(config: NodeConfig) -> tuple[str, ...]:
    if config.console_url:
        return (*config.console_origins, origin_of(config.console_url))
    return config.console_origins


def alert_config(config: NodeConfig) -> AlertConfig:
    """Return a broker's settings for alerts."""
    return AlertConfig(
        interval_ms=config.alerts_interval_ms,
        console_url=_console_url(config),
        scheme="https" if config.all_listeners[0].has_tls else "http",
        ca_file=config.alerts_ca_file,
    )


def _console_url(config: NodeConfig) -> str:
    return config.console_url or next(iter(config.console_origins), "")
