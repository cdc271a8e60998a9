"""The configuration of a node: all settings, each with its default and a description.

Settings have Kafka's names if the meaning is the same. Values come from flags, environment, file
and defaults, in this order. The origin of each value is kept, to be shown by ``millstream config
show --effective``. The model is frozen; each service gets the part that it needs.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Literal
from urllib.parse import urlsplit

from pydantic import BaseModel, ConfigDict, Field, ValidationInfo, field_validator, model_validator

from millstream.shared.limits import RECORD_BYTES_DEFAULT, RECORD_BYTES_MAX
from millstream.shared.units import is_number, unit_of
from millstream_metadata.metadata_version import OLDEST_VERSION
from millstream_metadata.security.log_topics import DEFAULT_TRACE_TOPIC
from millstream_server.alerts.evaluator.config import AlertConfig
from millstream_server.broker.resources.config import BrokerConfig
from millstream_server.logs.formats.time_zones import zone_named
from millstream_server.logs.ingestion.templates import check_key_template, check_topic_template
from millstream_server.node.config.listener_checks import check_listeners
from millstream_server.node.config.listener_syntax import parse_entries, split_override_key
from millstream_server.node.config.listeners import Listener, listeners_of
from millstream_server.node.config.syslog_checks import check_syslog, check_syslog_address
from millstream_server.runtime.network.addresses import (
    is_loopback,
    is_protected_url,
    join_address,
    split_address,
)
from millstream_server.runtime.network.tls_principals import DEFAULT_RULES, check_rules
from millstream_server.runtime.network.trusted_proxies import check_networks
from millstream_server.runtime.rpc.listener_policy import AuthenticationMode
from millstream_server.runtime.text.log_topics import check_patterns
from millstream_server.runtime.web.cors import checked_origin
from millstream_server.security.config import GROUPS_LIFETIME_MS, AuthorizationMode

Role = Literal["broker", "metadata", "coordinator"]
FlushMode = Literal["fsync", "page_cache"]
_BROKER_DEFAULTS = BrokerConfig()
_LISTS_OF_LISTENERS = (
    "listeners",
    "advertised_listeners",
    "kafka_listener",
    "kafka_advertised_listener",
)


def _key(name: str, default: Any, description: str, **limits: Any) -> Any:
    return Field(default, alias=name, description=description, **limits)


def origin_of(url: str) -> str:
    """Return a URL without its path. Raises ValueError."""
    return checked_origin("/".join(url.split("/")[:3]))


class NodeConfig(BaseModel):
    """The configuration of a node. Attribute names are the setting names with underscores."""

    # The only extra keys that pass validation are those of the form listener.name.NAME.SETTING.
    model_config = ConfigDict(frozen=True, extra="allow", populate_by_name=False)

    node_id: int = _key("node.id", 1, "Id of the node, unique in the cluster.", ge=1, le=2**31 - 1)
    process_roles: tuple[Role, ...] = _key(
        "process.roles", ("broker", "metadata", "coordinator"), "Roles of this process."
    )
    data_dir: str = _key("data.dir", "millstream-data", "Folder for all data of the node.")
    listeners: str = _key(
        "listeners",
        "127.0.0.1:9092",
        "The gRPC port of each listener, as `[NAME://]host:port`, separated by commas; port 0: any "
        "free port. Nodes connect to each other only through the first entry, which needs no name.",
    )
    advertised_listeners: str = _key(
        "advertised.listeners",
        "",
        "The address that the clients of each listener connect to, as `[NAME://]host:port`, "
        "separated by commas. Other nodes use that of the first listener. A listener without an "
        "entry advertises its address in listeners.",
    )
    kafka_listener: str = _key(
        "kafka.listener",
        "",
        "The Kafka port of each listener, as `[NAME://]host:port`, separated by commas. Empty: "
        "disabled; port 0: any free port. Set it on every broker and coordinator. Nodes with "
        "neither role open no Kafka port.",
    )
    kafka_advertised_listener: str = _key(
        "kafka.advertised.listener",
        "",
        "The address that the Kafka clients of each listener connect to, as `[NAME://]host:port`, "
        "separated by commas. A listener without an entry advertises its address in "
        "kafka.listener. In that case, if it binds to all interfaces or to the same host as its "
        "gRPC port, the host is taken from advertised.listeners.",
    )
    kafka_max_connections: int = _key(
        "kafka.max.connections", 10_000, "Maximum number of connections to each Kafka port.", ge=1
    )
    kafka_request_max_bytes: int = _key(
        "kafka.request.max.bytes",
        100 * 1024 * 1024,
        "Maximum size of a request on the Kafka port, like Kafka's socket.request.max.bytes.",
        ge=64 * 1024,
        le=256 * 1024 * 1024,
    )
    kafka_connections_max_idle_ms: int = _key(
        "kafka.connections.max.idle.ms",
        600_000,
        "The node closes a connection to the Kafka port that is idle for this long.",
        ge=1,
    )
    admin_listener: str = _key(
        "admin.listener",
        "127.0.0.1:9644",
        "host:port for metrics and health probes over plain HTTP. Empty: disabled.",
    )
    plaintext_allow: bool = _key(
        "plaintext.allow",
        False,
        "Allow listening without TLS on non-loopback addresses. The admin port never uses "
        "TLS, so it always needs this setting on such an address. The gRPC and Kafka ports "
        "need it if TLS is off, and anyone who can reach them can then read and write.",
    )
    plaintext_credentials_allow: bool = _key(
        "plaintext.credentials.allow",
        False,
        "Accept passwords and tokens without TLS from clients on other hosts. Anyone who can read "
        "the traffic can then steal them.",
    )
    trusted_proxies: tuple[str, ...] = _key(
        "trusted.proxies",
        (),
        "IP addresses and networks, such as 10.0.1.0/24, of HTTP and gRPC proxies that append "
        "their client's address to X-Forwarded-For. The audit log, the limits on failed logins and "
        "ACLs then use that address. Empty: the header is ignored.",
    )
    authentication_mode: AuthenticationMode = _key(
        "authentication.mode",
        "off",
        "off: passwords and tokens are not checked. optional: they are checked, and a client "
        "without credentials is User:ANONYMOUS. required: every client needs credentials.",
    )
    authorization_mode: AuthorizationMode = _key(
        "authorization.mode",
        "off",
        "off: every client may do everything. audit: the node logs the operations that the ACLs "
        "deny, but allows them. enforce: the node allows only the operations that the ACLs allow.",
    )
    super_users: tuple[str, ...] = _key(
        "super.users",
        (),
        "The principals to which ACLs do not apply, each as User:NAME, separated by semicolons.",
    )
    admin_token_file: str = _key(
        "admin.token.file",
        "",
        "File with a token of at least 32 characters that identifies the super user "
        "User:millstream-admin. Use it to create the first users, tokens and ACLs.",
    )
    cluster_secret_file: str = _key(
        "cluster.secret.file",
        "",
        "File with a secret of at least 32 characters that all nodes share. Without TLS, nodes use "
        "it to prove to each other that they are nodes. With or without TLS, it also keeps SCRAM "
        "logins from revealing which user names exist.",
    )
    jwt_jwks_url: str = _key(
        "jwt.jwks.url",
        "",
        "URL of the public keys (JWKS) of the identity provider whose JWTs the node accepts. It "
        "must use https, except on loopback. Redirects are not followed.",
    )
    jwt_jwks_file: str = _key("jwt.jwks.file", "", "File with the JWKS, instead of jwt.jwks.url.")
    jwt_jwks_ca_file: str = _key(
        "jwt.jwks.ca.file",
        "",
        "PEM file with the CAs that are trusted for jwt.jwks.url and for single sign-on. Empty: "
        "the operating system's CAs.",
    )
    jwt_jwks_refresh_ms: int = _key(
        "jwt.jwks.refresh.ms",
        300_000,
        "How often the node loads the JWKS again. A key that was removed from the JWKS is "
        "accepted until then. A JWT with an unknown key causes an earlier refresh.",
        ge=1000,
        le=86_400_000,
    )
    jwt_issuer: str = _key(
        "jwt.issuer",
        "",
        "The exact value of a JWT's iss claim. Required with a JWKS. For single sign-on, it is "
        "also the URL at which brokers discover the provider.",
    )
    jwt_audience: str = _key(
        "jwt.audience",
        "",
        "Audiences, separated by commas. A JWT's aud claim must contain one of them. Required "
        "with a JWKS.",
    )
    jwt_principal_claim: str = _key(
        "jwt.principal.claim",
        "sub",
        "The claim of a JWT that holds the user name. Users must not be able to choose its value.",
        min_length=1,
    )
    jwt_groups_claim: str = _key(
        "jwt.groups.claim",
        "",
        "The claim of a JWT that holds the user's groups, which ACLs name as Group:NAME. Dots "
        "select a nested claim, such as realm_access.roles. Empty: users have no groups.",
    )
    jwt_groups_required: bool = _key(
        "jwt.groups.required",
        True,
        "Whether a JWT without the claim in jwt.groups.claim is rejected. If false, its user has "
        "no groups, so ACLs that deny a group do not apply either.",
    )
    jwt_groups_lifetime_ms: int = _key(
        "jwt.groups.lifetime.ms",
        GROUPS_LIFETIME_MS,
        "How long alert rules keep their owner's groups after the owner last used single sign-on "
        "or stored a rule with a JWT.",
        ge=60_000,
        le=3650 * 86_400_000,
    )
    sso_client_id: str = _key(
        "sso.client.id",
        "",
        "The cluster's client id at the OpenID Connect provider in jwt.issuer. It turns on single "
        "sign-on. Set it on all nodes, because it also keeps JWTs from naming local users.",
    )
    sso_client_secret_file: str = _key(
        "sso.client.secret.file",
        "",
        "File with the client's secret, which brokers read for each login. Empty: the client is "
        "public.",
    )
    sso_scopes: tuple[str, ...] = _key(
        "sso.scopes", ("profile", "email"), "The scopes that a login requests besides openid."
    )
    sso_session_ms: int = _key(
        "sso.session.ms",
        43_200_000,
        "How long a session of single sign-on lasts. A user whom the provider disables keeps "
        "access until then, unless the session is revoked.",
        ge=1000,
        le=30 * 86_400_000,
    )
    tls_certificate_file: str = _key(
        "tls.certificate.file",
        "",
        "PEM file with the node's certificate chain. If all three tls.*.file settings are set, the "
        "gRPC port, the Kafka port and all connections between nodes use TLS.",
    )
    tls_key_file: str = _key(
        "tls.key.file", "", "PEM file with the certificate's private key, without a password."
    )
    tls_ca_file: str = _key(
        "tls.ca.file",
        "",
        "PEM file with the certificate authorities (CAs) that are trusted for nodes and clients. "
        "The operating system's CAs are not trusted, so a public CA cannot grant access.",
    )
    tls_client_auth: Literal["required", "optional"] = _key(
        "tls.client.auth",
        "required",
        "Whether TLS clients need a certificate: required or optional. A client without a "
        "certificate can log in with a password or a token. Nodes always need their certificates.",
    )
    tls_principal_mapping_rules: str = _key(
        "tls.principal.mapping.rules",
        DEFAULT_RULES,
        "Rules that map a client's certificate to a user name, separated by commas. The first "
        "match applies. `RULE:pattern/replacement/`, optionally followed by L or U for lower or "
        "upper case, matches the subject, or the subject alternative names (SANs) if the pattern "
        "begins with `DNS:`, `URI:` or `email:`. `DEFAULT` is the first SAN, or else the common "
        "name.",
    )
    reflection_enable: bool = _key(
        "reflection.enable", True, "Serve gRPC reflection, for command-line tools."
    )
    cors_allowed_origins: tuple[str, ...] = _key(
        "cors.allowed.origins",
        (),
        "Origins of the web pages that may call the node, each as scheme://host[:port]. These "
        "pages have the same access as any client. Empty: no web page has access, except the "
        "console.",
    )
    console_enable: bool = _key(
        "console.enable",
        False,
        "Serve the web console on the gRPC port. Nodes without the broker role ignore it. "
        "`millstream up` turns it on.",
    )
    console_origins: tuple[str, ...] = _key(
        "console.origins",
        (),
        "Further origins at which browsers open the console, each as scheme://host[:port], such as "
        "a DNS name or a proxy. IP addresses, localhost and the host of advertised.listeners need "
        "no entry, unless a proxy adds TLS.",
    )
    console_url: str = _key(
        "console.url",
        "",
        "The address of the console in the links of alert notifications, and for `millstream "
        "login`, which uses any live broker if this is the address of a broker. The console "
        "accepts its origin. Empty: the first entry of console.origins, or else the advertised "
        "address.",
    )
    rack: str = _key(
        "broker.rack",
        "",
        "Rack, host or zone of the node, or a path such as zone/host. Replicas are spread over "
        "racks.",
    )
    controller_quorum_voters: tuple[str, ...] = _key(
        "controller.quorum.voters",
        (),
        "The metadata nodes, each as id@host:port. A new cluster needs the same value on every "
        "node. After a change of the voters, it serves only for a node's first contact. Empty: "
        "only this node.",
    )
    cluster_id: str = _key(
        "cluster.id",
        "",
        "Id of the cluster. `millstream format` or the first start stores it in the data folder, "
        "and later starts check that it matches.",
    )

    auto_create_topics_enable: bool = _key(
        "auto.create.topics.enable", False, "Create missing topics when clients write to them."
    )
    auto_create_log_topics_enable: bool = _key(
        "auto.create.log.topics.enable",
        True,
        "Create missing log topics when clients write to them, even if other topics are not "
        "created. If you set auto.create.topics.enable, its value becomes the default.",
    )
    policies_await_enable: bool = _key(
        "policies.await.enable",
        False,
        "A cluster without topics creates none until it has a policy, so that no early line is "
        "stored unmasked. Senders retry meanwhile. The Helm chart sets it for a new installation "
        "that declares policies.",
    )
    log_topics: tuple[str, ...] = _key(
        "log.topics",
        tuple(name for name in _BROKER_DEFAULTS.log_topics.patterns if name != DEFAULT_TRACE_TOPIC),
        "The log topics, which searches and ACLs name as `@logs`: names and glob patterns, "
        "separated by commas. The configured OTLP and syslog topics are added, unless they "
        "consist only of placeholders. So is otlp-traces, unless the cluster was upgraded from "
        "version 0.5.0 or earlier. Set the same value on every node: ACLs cover the log topics of "
        "all nodes.",
    )
    num_partitions: int = _key(
        "num.partitions", 1, "Default number of partitions of a new topic.", ge=1, le=10_000
    )
    default_key_partitioner: Literal["murmur2", "crc32"] = _key(
        "default.key.partitioner",
        "murmur2",
        "The key.partitioner of a new topic: murmur2 as in Kafka's Java client, or crc32 as in "
        "librdkafka and in Millstream's SDKs before version 0.8.0. It changes no existing topic.",
    )
    default_replication_factor: int = _key(
        "default.replication.factor",
        0,
        "Default replication factor of a new topic. 0: three, or the number of brokers if there "
        "are fewer.",
        ge=0,
        le=1000,
    )
    offsets_topic_replication_factor: int = _key(
        "offsets.topic.replication.factor",
        0,
        "Replication factor of internal topics, such as __consumer_offsets. 0: three, or the "
        "number of brokers if there are fewer.",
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
        "Number of partitions of __consumer_offsets, __transaction_state and __share_group_state, "
        "which are divided among the coordinators. It cannot be changed once __consumer_offsets "
        "exists.",
        ge=1,
        le=1000,
    )
    offsets_retention_minutes: int = _key(
        "offsets.retention.minutes",
        10_080,
        "How long the committed offsets of a group without members are kept. Unless you set this, "
        "they are kept beyond that time until all of them are below the log start offset.",
        ge=1,
    )
    transaction_max_timeout_ms: int = _key(
        "transaction.max.timeout.ms",
        3_600_000,
        "The longest transaction timeout that a producer may ask for. An open transaction holds "
        "back read_committed consumers for up to this long.",
        ge=1,
    )
    transactional_id_expiration_ms: int = _key(
        "transactional.id.expiration.ms",
        604_800_000,
        "How long a transactional id is listed after its last transaction.",
        ge=1,
    )
    offsets_retention_check_interval_ms: int = _key(
        "offsets.retention.check.interval.ms",
        600_000,
        "How often coordinators check for expired offsets.",
        ge=1,
    )
    group_empty_retention_ms: int = _key(
        "group.empty.retention.ms",
        0,
        "Minimum time to keep a group that has neither members nor committed offsets. After "
        "this time, the next check for expired offsets deletes the group.",
        ge=0,
    )
    flush_mode: FlushMode = _key(
        "flush.mode",
        "fsync",
        "Default flush.mode of topics. fsync: a write is acknowledged when the replicas have "
        "synced it to disk. page_cache: when they have it in memory.",
    )
    log_retention_ms: int = _key(
        "log.retention.ms", 604_800_000, "Default retention.ms of topics; -1: no limit.", ge=-1
    )
    log_retention_bytes: int = _key(
        "log.retention.bytes",
        -1,
        "Default retention.bytes of topics, per partition; -1: no limit.",
        ge=-1,
    )
    log_local_retention_ms: int = _key(
        "log.local.retention.ms",
        604_800_000,
        "Default local.retention.ms of tiered topics: how long archived records also stay on the "
        "brokers' disks; -2: the same as retention.ms.",
        ge=-2,
    )
    log_local_retention_bytes: int = _key(
        "log.local.retention.bytes",
        -2,
        "Default local.retention.bytes of tiered topics, per partition; -2: the same as "
        "retention.bytes.",
        ge=-2,
    )
    log_retention_disk_bytes: int = _key(
        "log.retention.disk.bytes",
        -1,
        "Limit for the total size of this broker's replicas and damaged folders. Above it, the "
        "oldest spans, and then the oldest records of the largest log topics, are deleted from all "
        "replicas; -1: no limit.",
    )
    log_retention_disk_percent: int = _key(
        "log.retention.disk.percent",
        -1,
        "Like log.retention.disk.bytes, in percent of the disk's size. The lower limit applies. "
        "80 is recommended if the broker has the disk to itself; -1: no limit.",
    )
    log_retention_check_interval_ms: int = _key(
        "log.retention.check.interval.ms",
        30_000,
        "How often brokers check for segments that exceed the retention time or size.",
        ge=1,
    )
    log_segment_bytes: int = _key(
        "log.segment.bytes",
        256 * 1024 * 1024,
        "Default size at which a segment is rolled.",
        ge=64 * 1024,
        le=2**31 - 1,
    )
    log_roll_ms: int = _key(
        "log.roll.ms", 604_800_000, "Default age at which a segment is rolled.", ge=1000
    )
    log_preallocate_bytes: int = _key(
        "log.preallocate.bytes",
        8 * 1024 * 1024,
        "Maximum disk space that is preallocated per partition, which speeds up syncs. An active "
        "segment of at least 64 KiB reserves as much space as its current size. 0: no "
        "preallocation.",
        ge=0,
        le=1024 * 1024 * 1024,
    )
    log_scrub_interval_ms: int = _key(
        "log.scrub.interval.ms",
        604_800_000,
        "How often the scrub reads all stored records and verifies their checksums; -1: never.",
        ge=-1,
    )
    log_scrub_bytes_per_second: int = _key(
        "log.scrub.bytes.per.second",
        8 * 1024 * 1024,
        "Read rate of the scrub.",
        ge=1024,
    )
    log_cleaner_backoff_ms: int = _key(
        "log.cleaner.backoff.ms",
        15_000,
        "How often brokers check whether partitions with cleanup.policy=compact need compaction.",
        ge=100,
    )
    log_cleaner_dedupe_buffer_size: int = _key(
        "log.cleaner.dedupe.buffer.size",
        100 * 1024 * 1024,
        "Maximum memory for the keys during compaction, at about 200 bytes per key. A partition "
        "with more keys takes several passes, and each pass reads the whole partition.",
        ge=1024 * 1024,
    )
    log_seal_bytes: int = _key(
        "log.seal.bytes",
        _BROKER_DEFAULTS.seal_bytes,
        "Size at which the newest records of a partition with seal.enable are sealed.",
        ge=1024,
    )
    log_seal_ms: int = _key(
        "log.seal.ms",
        _BROKER_DEFAULTS.seal_ms,
        "Time after which records are sealed, even if they have not reached log.seal.bytes.",
        ge=100,
    )
    log_seal_file_bytes: int = _key(
        "log.seal.file.bytes",
        _BROKER_DEFAULTS.seal_file_bytes,
        "Size of records, before sealing, up to which small sealed segments are merged. A topic's "
        "segment.bytes and segment.ms also limit merges.",
        ge=1024,
        le=1024**3,
    )
    log_seal_niceness: int = _key(
        "log.seal.niceness",
        _BROKER_DEFAULTS.seal_niceness,
        "How much lower the sealing process's priority is than the broker's, as for `nice`. Reduce "
        "it if sealing falls behind because the processors are never idle.",
        ge=0,
        le=19,
    )
    log_seal_workers: int = _key(
        "log.seal.workers",
        _BROKER_DEFAULTS.seal_workers_max,
        "The most partitions that a broker seals at once while sealing falls behind. Each needs a "
        "free processor, and about 200 MB of memory. Together they take at most a quarter of the "
        "memory of the machine or container.",
        ge=1,
        le=256,
    )
    archive_url: str = _key(
        "archive.url",
        "",
        "The archive of tiered topics: `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, "
        "`az://CONTAINER/PREFIX`, or `file:///FOLDER` that all brokers share. The bucket or folder "
        "must exist. Credentials come from the cloud's usual environment variables or workload "
        "identity. Set it on every node. Empty: no archive.",
    )
    archive_endpoint: str = _key(
        "archive.endpoint",
        "",
        "The address of a server that is compatible with S3 or Azure, such as "
        "`http://minio:9000`. Empty: AWS_ENDPOINT_URL or AZURE_STORAGE_ENDPOINT, if set.",
    )
    archive_region: str = _key(
        "archive.region", "", "The region of the S3 bucket. Empty: AWS_REGION, or else us-east-1."
    )
    archive_cache_bytes: int = _key(
        "archive.cache.bytes",
        _BROKER_DEFAULTS.archive.cache_bytes,
        "Disk space in the data folder for the parts of the archive that consumers and searches "
        "have read.",
        ge=1024 * 1024,
    )
    archive_upload_ms: int = _key(
        "archive.upload.ms",
        _BROKER_DEFAULTS.archive.upload_ms,
        "The longest time for which a small sealed segment waits for a merge before it is "
        "uploaded. A lower value causes more requests to the archive.",
        ge=1,
    )
    archive_delete_delay_ms: int = _key(
        "archive.delete.delay.ms",
        _BROKER_DEFAULTS.archive.delete_delay_ms,
        "How long an object stays in the archive after a merge, retention or a deletion has made "
        "it unused. It must be longer than your longest SQL query.",
        ge=1,
    )
    restore_from: str = _key(
        "restore.from",
        "",
        "The URL of a backup or an archive from which an empty cluster restores itself. Set it on "
        "every node. It is read with the archive's credentials, endpoint and region. A cluster "
        "that is already in use is not restored: a new broker then fails to start, and other "
        "brokers report a critical health problem.",
    )
    restore_backup: str = _key(
        "restore.backup", "", "The backup to restore, if restore.from has several."
    )
    restore_brokers: int = _key(
        "restore.brokers",
        0,
        "The number of brokers that a restore waits for before it assigns the partitions. 0: "
        "default.replication.factor, or else the number of voters.",
        ge=0,
    )
    backup_interval_ms: int = _key(
        "backup.interval.ms",
        _BROKER_DEFAULTS.archive.backup_interval_ms,
        "How often a cluster with an archive backs itself up there. With 0, only `millstream "
        "backup` does so. Use the same value on all brokers.",
        ge=0,
    )
    backup_overdue_ms: int = _key(
        "backup.overdue.ms",
        _BROKER_DEFAULTS.archive.backup_overdue_ms,
        "The health check warns if the cluster has no complete backup that is newer than this. Set "
        "it if a timer runs `millstream backup URL`. With 0, only the continuous backup can be "
        "overdue. Use the same value on all brokers.",
        ge=0,
    )
    backup_retention_ms: int = _key(
        "backup.retention.ms",
        _BROKER_DEFAULTS.archive.backup_retention_ms,
        "How long a backup keeps deleted topics, and the records that a trim or retention has "
        "deleted. Use the same value on all brokers.",
        ge=0,
    )
    message_max_bytes: int = _key(
        "message.max.bytes",
        RECORD_BYTES_DEFAULT,
        "Default max.message.bytes of topics: the maximum size of a record.",
        ge=1024,
        le=RECORD_BYTES_MAX,
    )
    request_max_bytes: int = _key(
        "request.max.bytes",
        15 * 1024 * 1024,
        "Maximum size of a Produce or Publish request on the gRPC port.",
        ge=64 * 1024,
        le=15 * 1024 * 1024,
    )

    search_workers: int = _key(
        "search.workers",
        0,
        "Number of low-priority processes that scan a broker's logs for searches. 0: one fewer "
        "than the usable processors, between 1 and 4. Alert rules use as many further "
        "processes, but at most 2, and one more while they load their windows.",
        ge=0,
        le=64,
    )
    search_max_concurrent: int = _key(
        "search.max.concurrent",
        _BROKER_DEFAULTS.searches_max,
        "Maximum number of searches, including tails, that clients can have open on a broker.",
        ge=1,
        le=10_000,
    )
    alerts_interval_ms: int = _key(
        "alerts.interval.ms",
        AlertConfig().interval_ms,
        "How often alert rules are evaluated. Use the same value on all brokers.",
        ge=100,
        le=60_000,
    )
    alerts_ca_file: str = _key(
        "alerts.ca.file",
        "",
        "A PEM file with further certificate authorities for the HTTPS destinations of alerts.",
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
        "How long a follower may lag behind its leader before it leaves the ISR.",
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
        "get a shorter interval.",
        ge=50,
    )
    group_stuck_timeout_ms: int = _key(
        "group.stuck.timeout.ms",
        300_000,
        "A group's partition is stuck if its consumer leaves the same record uncommitted for this "
        "long. It keeps up while no record waits for more than a fifth of this time.",
        ge=1000,
    )
    group_share_record_lock_duration_ms: int = _key(
        "group.share.record.lock.duration.ms",
        30_000,
        "Default share.record.lock.duration.ms of queues: how long a record stays locked for a "
        "worker that does not renew the lock.",
        ge=1_000,
        le=3_600_000,
    )
    group_share_delivery_count_limit: int = _key(
        "group.share.delivery.count.limit",
        5,
        "Default share.delivery.count.limit of queues: how often a record is delivered before it "
        "becomes a dead letter.",
        ge=1,
        le=1_000,
    )
    group_share_partition_max_record_locks: int = _key(
        "group.share.partition.max.record.locks",
        2_000,
        "Default share.partition.max.record.locks of queues: how many records of one partition can "
        "be locked at the same time. If it is not set, each worker has a limit of its own instead.",
        ge=1,
        le=4_000,
    )
    group_share_session_timeout_ms: int = _key(
        "group.share.session.timeout.ms",
        45_000,
        "Default share.session.timeout.ms of queues: a worker is removed from its queue if it "
        "sends no request for this long.",
        ge=1_000,
        le=3_600_000,
    )
    group_share_heartbeat_interval_ms: int = _key(
        "group.share.heartbeat.interval.ms",
        5_000,
        "Default share.heartbeat.interval.ms of queues: how often Kafka's share consumers send "
        "heartbeats.",
        ge=100,
        le=60_000,
    )
    group_share_max_size: int = _key(
        "group.share.max.size", 1_000, "Maximum number of workers of one queue.", ge=1, le=10_000
    )
    raft_election_timeout_ms: int = _key(
        "raft.election.timeout.ms",
        300,
        "A metadata node starts an election after it receives nothing from the Raft leader for a "
        "random time between this value and twice this value. While the leader's heartbeats arrive "
        "late, the node waits up to twice this value in addition. While elections follow each "
        "other quickly, the node doubles the value for each, up to 5 seconds.",
        ge=100,
        le=60_000,
    )
    raft_snapshot_entries: int = _key(
        "raft.snapshot.entries",
        5_000,
        "Number of Raft log entries after which a metadata node writes a snapshot and deletes "
        "the older entries.",
        ge=10,
        le=1_000_000,
    )
    metadata_version_max: int = _key(
        "metadata.version.max",
        0,
        "The controller does not raise the cluster's metadata version above this value, which "
        "keeps a rollback possible. The lowest value of all nodes applies. It cannot lower the "
        f"version, and must be at least {OLDEST_VERSION}. 0: no limit.",
        ge=0,
        le=2**31 - 1,
    )
    ready_timeout_ms: int = _key(
        "ready.timeout.ms",
        1_800_000,
        "How long a starting node waits for its replicas to join the ISR and its groups to load. "
        "After this time, it reports ready anyway, and a rolling restart continues.",
        ge=0,
        le=86_400_000,
    )
    statefulset_revision: str = _key(
        "statefulset.revision",
        "",
        "In a Kubernetes StatefulSet, the pod's label controller-revision-hash. A starting node "
        "then delays its readiness while an update would stop one pod although another is not "
        "ready. It checks their admin ports. A broker also reports ready while a restore waits "
        "for more brokers, so that Kubernetes creates them.",
        pattern=r"^[A-Za-z0-9._-]*$",
    )
    shutdown_timeout_ms: int = _key(
        "shutdown.timeout.ms",
        30_000,
        "Time limit for a graceful shutdown. For up to half of this time, a broker waits until "
        "its partitions have min.insync.replicas in-sync replicas on other nodes.",
        ge=1000,
    )

    metrics_level: Literal["cluster", "topic", "partition"] = _key(
        "metrics.level",
        "partition",
        "Finest level at which metrics about partitions and queues are reported. With many "
        "partitions, a coarser level makes scrapes cheaper.",
    )
    ingestion_linger_ms: int = _key(
        "ingestion.linger.ms",
        50,
        "The longest time for which a small request of OTLP, Loki's API or /v1/lines waits for "
        "those of other senders, to share their sync and replication. It waits at most a quarter "
        "of its connection's idle time. 0: no request waits.",
        ge=0,
        le=1000,
    )
    otlp_logs_topic: str = _key(
        "otlp.logs.topic",
        "otlp-logs",
        "Topic for OpenTelemetry logs. {NAME} is replaced by that resource attribute, as in "
        "logs.{service.name}. Empty: the broker rejects OpenTelemetry logs.",
    )
    otlp_traces_topic: str = _key(
        "otlp.traces.topic",
        DEFAULT_TRACE_TOPIC,
        "Topic for OpenTelemetry spans, with the placeholders of otlp.logs.topic. Empty: the "
        "broker rejects spans. Until you set it, the broker also rejects spans if the cluster was "
        "upgraded from version 0.5.0 or earlier, or if otlp.logs.topic is empty or has "
        "placeholders. Set the same value on every node.",
    )
    otlp_logs_key: str = _key(
        "otlp.logs.key",
        "{service.name}",
        "Record key for OpenTelemetry logs and spans. {NAME} is replaced by that resource "
        "attribute. Records with the same key stay in order. Empty: no key.",
    )
    syslog_listener: str = _key(
        "syslog.listener",
        "",
        "host:port at which a broker receives syslog over both UDP and TCP. Empty: disabled.",
    )
    syslog_tls_listener: str = _key(
        "syslog.tls.listener",
        "",
        "host:port at which a broker receives syslog over TLS. Empty: disabled.",
    )
    syslog_tls_certificate_file: str = _key(
        "syslog.tls.certificate.file",
        "",
        "PEM file with the certificate chain of syslog.tls.listener. Empty: the node's own.",
    )
    syslog_tls_key_file: str = _key(
        "syslog.tls.key.file", "", "PEM file with the key of syslog.tls.certificate.file."
    )
    syslog_tls_ca_file: str = _key(
        "syslog.tls.ca.file",
        "",
        "PEM file with CAs. Every sender on syslog.tls.listener needs a certificate from one of "
        "them. Empty: tls.ca.file and tls.client.auth apply, if the node uses TLS.",
    )
    syslog_topic: str = _key("syslog.topic", "syslog", "Topic for syslog messages.")
    syslog_user: str = _key(
        "syslog.user",
        "",
        "The user whose ACLs and quotas apply to all syslog senders. It needs no password. A node "
        "with TLS or authentication opens a syslog port only if this is set.",
    )
    syslog_timezone: str = _key(
        "syslog.timezone",
        "",
        "The zone of syslog times that have none (RFC 3164), such as Europe/Berlin. Empty: these "
        "messages get the time of their arrival.",
    )
    syslog_max_connections: int = _key(
        "syslog.max.connections", 2_000, "Maximum number of connections to each syslog port.", ge=1
    )
    syslog_buffer_bytes: int = _key(
        "syslog.buffer.bytes",
        32 * 1024 * 1024,
        "Memory for the UDP syslog messages that are not stored yet. One sender may use half of "
        "it. Further messages are dropped.",
        ge=256 * 1024,
    )
    log_format: Literal["auto", "json", "console"] = _key(
        "log.format",
        "auto",
        "Format of the log lines on stderr. auto: console on a terminal, and otherwise json.",
    )
    log_level: Literal["debug", "info", "warning", "error"] = _key(
        "log.level", "info", "Minimum level of the lines that the node logs."
    )

    @field_validator("*", mode="before")
    @classmethod
    def _convert_unit(cls, value: object, info: ValidationInfo) -> object:
        unit = unit_of(info.field_name or "")
        if unit is None or not isinstance(value, str) or is_number(value):
            return value
        return unit.parse(value)

    @field_validator(
        "process_roles",
        "controller_quorum_voters",
        "log_topics",
        "cors_allowed_origins",
        "console_origins",
        "sso_scopes",
        "trusted_proxies",
        mode="before",
    )
    @classmethod
    def _split_list(cls, value: object) -> object:
        if isinstance(value, str):
            return tuple(part.strip() for part in value.split(",") if part.strip())
        return value

    @model_validator(mode="before")
    @classmethod
    def _check_keys(cls, values: Mapping[str, Any]) -> Mapping[str, Any]:
        for key in values.keys() - {field.alias for field in cls.model_fields.values()}:
            split_override_key(key)
        return values

    @model_validator(mode="before")
    @classmethod
    def _inherit_auto_creation(cls, values: Mapping[str, Any]) -> Mapping[str, Any]:
        """An operator who turned automatic creation off meant that for all topics."""
        if "auto.create.topics.enable" not in values:
            return values
        return {"auto.create.log.topics.enable": values["auto.create.topics.enable"], **values}

    @field_validator(*_LISTS_OF_LISTENERS, "jwt_audience", mode="before")
    @classmethod
    def _join_list(cls, value: object) -> object:
        return ",".join(map(str, value)) if isinstance(value, list | tuple) else value

    @field_validator(*_LISTS_OF_LISTENERS)
    @classmethod
    def _check_entries(cls, value: str) -> str:
        parse_entries(value)
        return value

    @field_validator("metadata_version_max")
    @classmethod
    def _check_version_max(cls, value: int) -> int:
        if 0 < value < OLDEST_VERSION:
            raise ValueError(
                f"must be at least {OLDEST_VERSION}, because a rollback is possible only to 0.7.0; "
                "raise or remove it"
            )
        return value

    @field_validator("admin_listener")
    @classmethod
    def _check_address(cls, value: str) -> str:
        if value:
            split_address(value)
        return value

    @field_validator("log_retention_disk_bytes", mode="wrap")
    @classmethod
    def _check_disk_bytes(cls, value: object, parse: Callable[[object], int]) -> int:
        with suppress(ValueError):
            if (size := parse(value)) == -1 or size >= 1_000_000:
                return size
        raise ValueError(
            "must be at least 1MB, or -1 for no limit; write 50GB or 50GiB, for example"
        )

    @field_validator("log_retention_disk_percent", mode="wrap")
    @classmethod
    def _check_disk_percent(cls, value: object, parse: Callable[[object], int]) -> int:
        with suppress(ValueError):
            if (percent := parse(value)) == -1 or 1 <= percent <= 90:
                return percent
        raise ValueError(
            "must be from 1 to 90, because a fuller disk rejects writes, or -1 for no limit; "
            "for 80%, write 80"
        )

    @field_validator("syslog_timezone")
    @classmethod
    def _check_zone(cls, value: str) -> str:
        if value:
            zone_named(value)
        return value

    @field_validator("super_users", mode="before")
    @classmethod
    def _split_principals(cls, value: object) -> object:
        """As in Kafka, the separator is a semicolon, because names may contain commas."""
        if isinstance(value, str):
            return tuple(part.strip() for part in value.split(";") if part.strip())
        return value

    @field_validator("super_users")
    @classmethod
    def _check_principals(cls, value: tuple[str, ...]) -> tuple[str, ...]:
        for principal in value:
            prefix, _, name = principal.partition(":")
            if prefix != "User" or name in ("", "*") or "User:" in name:
                raise ValueError(f"{principal!r} is not User:NAME; separate principals with ;")
        return value

    _check_proxies = field_validator("trusted_proxies")(check_networks)
    _check_log_topics = field_validator("log_topics")(check_patterns)
    _check_syslog_address = field_validator("syslog_listener", "syslog_tls_listener")(
        check_syslog_address
    )
    _check_mapping_rules = field_validator("tls_principal_mapping_rules")(check_rules)
    _check_otlp_topic = field_validator("otlp_logs_topic", "otlp_traces_topic")(
        check_topic_template
    )
    _check_otlp_key = field_validator("otlp_logs_key")(check_key_template)

    @field_validator("cors_allowed_origins", "console_origins")
    @classmethod
    def _check_origins(cls, value: tuple[str, ...]) -> tuple[str, ...]:
        return tuple(map(checked_origin, value))

    @field_validator("archive_url", "archive_endpoint", "archive_region", "restore_from")
    @classmethod
    def _check_archive_location(cls, value: str, info: ValidationInfo) -> str:
        if value:
            from millstream_server.archive.store import location

            checks = {
                "archive_url": location.parse_url,
                "restore_from": location.parse_url,
                "archive_endpoint": location.check_endpoint,
                "archive_region": location.check_region,
            }
            checks[str(info.field_name)](value)
        return value.rstrip("/")

    @field_validator("console_url")
    @classmethod
    def _check_console_url(cls, value: str) -> str:
        if value:
            if not value.startswith(("http://", "https://")) or set(value) & set("?#@<>| "):
                raise ValueError("must be an address such as https://logs.example.com")
            origin_of(value)
        return value.rstrip("/")

    @model_validator(mode="after")
    def _check_together(self) -> "NodeConfig":
        if not self.process_roles:
            raise ValueError(
                "process.roles is empty: name at least one of broker, metadata, coordinator"
            )
        self._check_plaintext()
        self._check_security()
        if self.receives_syslog:
            check_syslog(self.model_dump(by_alias=True), self.all_listeners)
        if self.broker_heartbeat_interval_ms * 2 > self.broker_session_timeout_ms:
            raise ValueError(
                "broker.heartbeat.interval.ms must be at most half of broker.session.timeout.ms, "
                "or one lost heartbeat fences the node"
            )
        if not self.voters and "metadata" not in self.process_roles:
            raise ValueError(
                "set controller.quorum.voters: nodes without the role metadata need it"
            )
        is_for_archive = self.archive_endpoint and not self.restore_from.startswith(("s3:", "az:"))
        if is_for_archive and self.archive_url.startswith(("file:", "gs:")):
            raise ValueError("archive.endpoint applies only to an archive.url with s3:// or az://")
        if self.message_max_bytes > self.request_max_bytes:
            raise ValueError("message.max.bytes must not exceed request.max.bytes")
        return self

    def _check_security(self) -> None:
        if not self.authenticates:
            return
        if self.sso_client_id or self.sso_client_secret_file:
            self._check_single_sign_on()
        if self.accepts_jwts:
            self._check_jwt()
        is_alone = self.voters.keys() <= {self.node_id}
        if not (self.has_tls or self.cluster_secret_file or is_alone):
            raise ValueError(
                "with authentication, nodes must prove to each other that they are nodes: set "
                "tls.*, or set cluster.secret.file to the same secret on every node"
            )
        if self.authorization_mode == "enforce" and not (self.super_users or self.admin_token_file):
            raise ValueError(
                "authorization.mode=enforce needs super.users or admin.token.file, so that an "
                "administrator cannot be locked out"
            )

    def _check_single_sign_on(self) -> None:
        if not self.sso_client_id:
            raise ValueError("sso.client.secret.file needs sso.client.id")
        if not is_protected_url(self.jwt_issuer) or {"?", "#"} & set(self.jwt_issuer):
            raise ValueError(
                "single sign-on needs the provider's URL in jwt.issuer, as https://HOST[/PATH]; "
                "http is allowed only for a loopback host"
            )
        if self.sso_client_id in (self.jwt_audience, *map(str.strip, self.jwt_audience.split(","))):
            raise ValueError(
                "jwt.audience must not contain sso.client.id, or the node would accept ID tokens "
                "as credentials: register a separate client or audience for programs"
            )

    def _check_jwt(self) -> None:
        if bool(self.jwt_jwks_url) == bool(self.jwt_jwks_file):
            raise ValueError("to accept JWTs, set exactly one of jwt.jwks.url and jwt.jwks.file")
        if not (self.jwt_issuer and self.jwt_audience):
            raise ValueError(
                "set jwt.issuer and jwt.audience, or the node would accept JWTs that were issued "
                "for other services"
            )
        if self.jwt_jwks_url and not is_protected_url(self.jwt_jwks_url):
            raise ValueError(
                "jwt.jwks.url must be https://HOST[:PORT]/PATH, without a user name or a password; "
                "http is allowed only for a loopback host"
            )
        uses_ca = self.sso_client_id or urlsplit(self.jwt_jwks_url).scheme == "https"
        if self.jwt_jwks_ca_file and not uses_ca:
            raise ValueError("jwt.jwks.ca.file needs a jwt.jwks.url that uses https")

    def _check_plaintext(self) -> None:
        tls = (self.tls_certificate_file, self.tls_key_file, self.tls_ca_file)
        if any(tls) and not all(tls):
            raise ValueError(
                "set all of tls.certificate.file, tls.key.file and tls.ca.file, or none of them"
            )
        check_listeners(
            self.all_listeners,
            advertises=set(self.process_roles) != {"metadata"},
            authorization_mode=self.authorization_mode,
            admin_listener=self.admin_listener,
            own_voter_address=self.voters.get(self.node_id),
        )
        if self.plaintext_allow:
            return
        if self.admin_listener and not is_loopback(split_address(self.admin_listener)[0]):
            raise ValueError(
                f"admin.listener {self.admin_listener} is not a loopback address, and is always "
                "plaintext: set plaintext.allow=true if everyone in that network may read metrics"
            )

    @property
    def all_listeners(self) -> list[Listener]:
        """The listeners with their addresses and security settings, beginning with the first."""
        return listeners_of(self.model_dump(by_alias=True), opens_kafka=self.has_kafka_listener)

    @property
    def node_address(self) -> str:
        """The ``host:port`` that other nodes connect to. The port is 0 if it is chosen at start."""
        return self.all_listeners[0].ports[0].address

    @property
    def has_tls(self) -> bool:
        """True if the first listener, and so every connection between nodes, uses TLS."""
        return self.all_listeners[0].has_tls

    @property
    def authenticates(self) -> bool:
        """True if any listener checks credentials. Nodes must then prove that they are nodes, or a
        client of the first listener could make calls in the name of any user."""
        return any(listener.authentication_mode != "off" for listener in self.all_listeners)

    @property
    def has_jwt_settings(self) -> bool:
        """True if any ``jwt.*`` setting differs from its default."""
        return any(
            getattr(self, name) != key.default
            for name, key in NodeConfig.model_fields.items()
            if name.startswith("jwt_")
        )

    @property
    def accepts_jwts(self) -> bool:
        """True if the settings ask for JWTs as bearer tokens. Single sign-on alone does not."""
        if self.sso_client_id:
            return bool(self.jwt_jwks_url or self.jwt_jwks_file or self.jwt_audience)
        return self.has_jwt_settings

    @property
    def has_kafka_listener(self) -> bool:
        """True if the node opens ``kafka.listener``."""
        return bool(self.kafka_listener) and set(self.process_roles) != {"metadata"}

    @property
    def serves_console(self) -> bool:
        """True if the node serves the web console."""
        return self.console_enable and "broker" in self.process_roles

    @property
    def archives_with_default_retention(self) -> bool:
        """True for a broker whose archive keeps records no longer than its disk, by default."""
        has_archive = bool(self.archive_url) and "broker" in self.process_roles
        return has_archive and "log_retention_ms" not in self.model_fields_set

    @property
    def receives_syslog(self) -> bool:
        """True if the node opens a syslog port."""
        has_port = bool(self.syslog_listener or self.syslog_tls_listener)
        return has_port and "broker" in self.process_roles

    def kafka_address(self, bound_port: int) -> tuple[str, int]:
        """Host and port that clients of the first Kafka port connect to, given its bound port."""
        return next(listener.kafka for listener in self.all_listeners if listener.kafka).reached_at(
            bound_port
        )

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
