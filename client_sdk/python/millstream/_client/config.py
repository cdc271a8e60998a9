"""The settings of all clients, and how they are resolved from keyword arguments and mappings.

Every setting has two spellings, such as ``linger_ms`` and ``linger.ms``, and both work everywhere.
A setting that Kafka also has uses Kafka's name, unit and meaning. The error for an unknown setting
suggests the closest known name. The error for an unsupported Kafka setting says what to use
instead.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, fields
from typing import Any, Self

from millstream._client.config_values import (
    callable_key,
    convert,
    credential_key,
    key,
    unsupported_reason,
)
from millstream._errors import InvalidConfigError
from millstream._loggers import get_logger
from millstream.shared.bootstrap import parse_bootstrap
from millstream.shared.secrets import (
    TOKEN_RULE,
    is_token,
    is_utf8,
    masked,
    plaintext_problem,
)
from millstream.shared.wording import similar

_log = get_logger("millstream")


@dataclass(frozen=True, kw_only=True, slots=True)
class ClientConfig:
    """The settings that every client has."""

    bootstrap_servers: tuple[str, ...] = key(
        ("127.0.0.1:9092",),
        "Addresses (host:port) of one or more brokers. One reachable broker is enough. The "
        "console's URL also works, and https:// enables TLS.",
    )
    client_id: str = key(
        "millstream-python",
        "Name of this client in logs and descriptions. A queue consumer's default is HOST-PID.",
    )
    client_rack: str = key(
        "", "Rack or zone of this client. Consumers prefer a replica in the same rack."
    )
    request_timeout_ms: int = key(
        30_000, "How long to wait for the response to one request.", minimum=1
    )
    default_api_timeout_ms: int = key(
        60_000, "Time limit of a call with all its retries, unless the call sets one.", minimum=1
    )
    retries: int = key(2_147_483_647, "Maximum retries of a request or batch.", minimum=0)
    retry_backoff_ms: int = key(
        100, "Delay before the first retry. It doubles with each further retry.", minimum=0
    )
    retry_backoff_max_ms: int = key(250, "Longest delay between retries.", minimum=0)
    reconnect_backoff_ms: int = key(
        50, "Delay before the first reconnect. It grows with each further attempt.", minimum=1
    )
    reconnect_backoff_max_ms: int = key(250, "Longest delay between reconnects.", minimum=1)
    connections_max_idle_ms: int = key(
        540_000, "Close a connection that has been idle for this long. 0: never.", minimum=0
    )
    keepalive_time_ms: int = key(
        10_000,
        "Ping a silent connection after this time, to detect a frozen peer. A connection is closed "
        "if the peer's host acknowledges no TCP packet for about half of this time.",
        minimum=5_000,
    )
    keepalive_timeout_ms: int = key(
        30_000,
        "Close a connection when a ping is unanswered for this long. On a slow link, allow "
        "enough time to transmit the data that is queued ahead of the ping.",
        minimum=100,
    )
    metadata_max_age_ms: int = key(
        300_000,
        "Stop watching a topic's metadata after sending nothing to the topic for this long.",
        minimum=1_000,
    )
    message_max_bytes: int = key(
        16 * 1024 * 1024, "Largest gRPC message sent or received.", minimum=64 * 1024
    )
    tune_malloc: bool = key(
        False,
        "Tune glibc's allocator for the whole process, to keep large buffers on the heap. This "
        "saves a few percent of CPU time at most, and the process keeps up to 128 MiB of freed "
        "memory. Has no effect without glibc.",
    )
    security_protocol: str = key(
        "PLAINTEXT",
        "SSL and SASL_SSL use TLS. The SASL values also require credentials to be set.",
        choices=("PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"),
        upper=True,
    )
    ssl_ca_location: str = key("", "PEM file with the trusted certificate authorities (CAs).")
    ssl_certificate_location: str = key("", "File with this client's certificate chain, PEM.")
    ssl_key_location: str = key("", "File with this client's private key, PEM.")
    username: str = credential_key("User to log in as. Kafka's name is sasl.username.")
    password: str = credential_key("Password of the user. Kafka's name is sasl.password.")
    token: str = credential_key("API token, admin token or JWT to log in with.")
    token_file: str = credential_key("File that contains the token. Changes take effect at once.")
    token_callback: Callable[[], Any] | None = field(
        default=None,
        repr=False,
        metadata=callable_key(
            "Plain or async function that returns a token, or a token and its expiry."
        ),
    )
    sasl_mechanism: str = key(
        "PLAIN",
        "Accepted for Kafka's configuration files, and has no effect. A password is always sent "
        "as with PLAIN.",
        choices=("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"),
        upper=True,
    )
    plaintext_credentials_allow: bool = key(
        False, "Send credentials without TLS to addresses other than loopback."
    )

    @property
    def uses_tls(self) -> bool:
        """Whether connections are encrypted."""
        return self.security_protocol in ("SSL", "SASL_SSL")

    @property
    def has_credentials(self) -> bool:
        """Whether the client sends a password or a token."""
        return bool(self.username or self.token or self.token_file or self.token_callback)

    @property
    def guards_plaintext(self) -> bool:
        """Whether the client may call only loopback addresses, to protect its credentials."""
        return self.has_credentials and not (self.uses_tls or self.plaintext_credentials_allow)

    @classmethod
    def resolve(cls, mapping: Mapping[str, Any] | None = None, /, **kwargs: Any) -> Self:
        """Build the configuration from a mapping and keyword arguments, which take precedence.

        Settings for other client types in ``mapping`` are ignored with a warning, so that all
        clients can share one file. As keyword arguments they are an error. Raises
        InvalidConfigError.
        """
        if mapping and not hasattr(mapping, "items"):
            raise InvalidConfigError(
                f"the settings must be a mapping, not {type(mapping).__name__}; to name the "
                'brokers, write bootstrap_servers="host:port"'
            )
        given: dict[str, Any] = {}
        for name, value in (mapping or {}).items():
            known = _known_name(cls, name, from_mapping=True)
            if known is not None:
                given[known] = value
        for name, value in kwargs.items():
            given[_known_name(cls, name) or name] = value
        table = {field.name: field for field in fields(cls)}
        servers = parse_bootstrap(
            given.pop("bootstrap_servers", table["bootstrap_servers"].default)
        )
        if servers.needs_tls:
            given.setdefault("security_protocol", "SSL")
        values = {name: convert(table[name], value) for name, value in given.items()}
        config = cls(bootstrap_servers=servers.addresses, **values)
        if servers.needs_tls and not config.uses_tls:
            raise InvalidConfigError(
                f"https:// needs TLS, but security.protocol is {config.security_protocol}"
            )
        config.validate()
        return config

    def validate(self) -> None:
        """Check that the settings are consistent. Raises InvalidConfigError."""
        if not self.bootstrap_servers:
            raise InvalidConfigError("bootstrap.servers must name at least one broker")
        tls = self.ssl_ca_location or self.ssl_certificate_location or self.ssl_key_location
        if tls and not self.uses_tls:
            raise InvalidConfigError("the ssl.* settings require security.protocol=SSL or SASL_SSL")
        if bool(self.ssl_certificate_location) != bool(self.ssl_key_location):
            raise InvalidConfigError(
                "set both ssl.certificate.location and ssl.key.location, or neither"
            )
        self._validate_credentials()

    def _validate_credentials(self) -> None:
        if bool(self.username) != bool(self.password):
            raise InvalidConfigError("set both username and password, or neither")
        kinds = ("username", "token", "token_file", "token_callback")
        given = [dotted(name) for name in kinds if getattr(self, name)]
        if len(given) > 1:
            raise InvalidConfigError(f"set only one of {' and '.join(given)}")
        if self.security_protocol.startswith("SASL") and not given:
            raise InvalidConfigError(
                f"security.protocol={self.security_protocol} requires username and password, "
                "token, token.file or token.callback"
            )
        if ":" in self.username:
            raise InvalidConfigError("username must not contain a colon")
        if not is_utf8(self.username + self.password):
            raise InvalidConfigError("username and password must be valid UTF-8")
        token = self.password if self.username == "token" else self.token
        if token and not is_token(token):
            raise InvalidConfigError(f"a token must be {TOKEN_RULE}")
        for address in self.bootstrap_servers if self.guards_plaintext else ():
            if problem := plaintext_problem(address):
                raise InvalidConfigError(problem)


@dataclass(frozen=True, kw_only=True, slots=True)
class ProducerConfig(ClientConfig):
    """The settings of ``Producer`` and ``AsyncProducer``."""

    acks: int = key(
        -1,
        "When a send succeeds. 0: immediately. 1: when the leader has the record. all or -1: when "
        "every in-sync replica has it.",
        values={"all": -1, "-1": -1, "0": 0, "1": 1},
    )
    enable_idempotence: bool | None = key(
        None, "Write every record once and in order, even with retries. Unset: on if acks=all."
    )
    max_in_flight_requests_per_connection: int = key(
        5, "Maximum unacknowledged batches per partition; at most 5 with idempotence.", minimum=1
    )
    linger_ms: float = key(
        0.0, "Wait up to this long for more records before sending a batch.", minimum=0
    )
    linger_in_flight_ms: float = key(
        10.0,
        "Wait up to this long for more records while an earlier batch of the partition is in "
        "flight, even if linger.ms is shorter.",
        minimum=0,
    )
    batch_size: int = key(
        256 * 1024, "Send a batch when it reaches this size in bytes, uncompressed.", minimum=1
    )
    max_request_size: int = key(
        1024 * 1024,
        "Maximum size of a record in bytes, including its key and headers.",
        minimum=1_024,
    )
    buffer_memory: int = key(
        32 * 1024 * 1024, "Bytes of records that may wait for acknowledgement.", minimum=16 * 1024
    )
    max_block_ms: int = key(
        60_000, "How long send() may wait for metadata or for free buffer memory.", minimum=0
    )
    compression_type: str = key(
        "none",
        "Codec of batches.",
        choices=("none", "gzip", "snappy", "lz4", "zstd"),
        lower=True,
    )
    delivery_timeout_ms: int = key(
        120_000, "Fail a record that is not acknowledged within this time.", minimum=1
    )
    partitioner: str = key(
        "topic",
        "How keys map to partitions: as each topic's key.partitioner specifies, by CRC-32 as in "
        "librdkafka, or by murmur2 as in Kafka's Java client. Records without a key go to one "
        "partition until its batch is full, and then to another.",
        choices=("topic", "consistent_random", "murmur2_random"),
    )
    transactional_id: str = key(
        "",
        "Names the producer across its restarts, and makes it send only in transactions. Empty: no "
        "transactions.",
    )
    transaction_timeout_ms: int = key(
        60_000, "The coordinator aborts a transaction that is open for this long.", minimum=1
    )
    auto_register_schemas: bool = key(
        True, "Register the schema of a typed Topic. If false, the subject must already have it."
    )
    key_serializer: Callable[[Any], bytes] | None = field(
        default=None, metadata=callable_key("Called with each key; returns bytes.")
    )
    value_serializer: Callable[[Any], bytes] | None = field(
        default=None, metadata=callable_key("Called with each value; returns bytes.")
    )

    @property
    def idempotent(self) -> bool:
        """Whether batches carry sequence numbers. If unset, this is True only with acks=all."""
        return self.acks == -1 if self.enable_idempotence is None else self.enable_idempotence

    def validate(self) -> None:
        """Check that the settings are consistent. Raises InvalidConfigError."""
        # Slotted dataclasses break super() without arguments.
        ClientConfig.validate(self)
        if self.transactional_id and not self.idempotent:
            raise InvalidConfigError("transactional.id needs acks=all and enable.idempotence=true")
        if not is_utf8(self.transactional_id) or len(self.transactional_id.encode()) > 32_767:
            raise InvalidConfigError("transactional.id must be at most 32,767 bytes of UTF-8")
        if self.transaction_timeout_ms >= 1 << 31:
            raise InvalidConfigError("transaction.timeout.ms must be less than 2,147,483,648")
        if self.idempotent and self.acks != -1:
            raise InvalidConfigError("enable.idempotence=true needs acks=all")
        if self.idempotent and self.max_in_flight_requests_per_connection > 5:
            raise InvalidConfigError(
                "max.in.flight.requests.per.connection must be at most 5 with idempotence"
            )
        if self.delivery_timeout_ms < self.linger_ms + self.request_timeout_ms:
            raise InvalidConfigError(
                "delivery.timeout.ms must be at least linger.ms + request.timeout.ms"
            )
        if self.batch_size > self.buffer_memory:
            raise InvalidConfigError("batch.size must not exceed buffer.memory")
        if self.max_request_size > self.message_max_bytes - 64 * 1024:
            raise InvalidConfigError(
                "max.request.size must be at least 64 KiB smaller than message.max.bytes"
            )


@dataclass(frozen=True, kw_only=True, slots=True)
class ConsumerConfig(ClientConfig):
    """The settings of ``Consumer`` and ``AsyncConsumer``."""

    group_id: str = key("", "Group that shares partitions and stores offsets. Empty: no group.")
    group_instance_id: str = key("", "Id that stays the same across restarts (static membership).")
    auto_offset_reset: str = key(
        "",
        "Where to start in a partition that has no committed offset. Unset: earliest with a group, "
        "and latest without one. A group commits the position that latest chooses. If retention "
        "has deleted the next record, a consumer continues at the log start. With none, it raises "
        "an error in both cases.",
        choices=("earliest", "latest", "none"),
        lower=True,
    )
    enable_auto_commit: bool = key(True, "Commit the processed records regularly and at close.")
    auto_commit_interval_ms: int = key(5_000, "Time between automatic commits.", minimum=1)
    isolation_level: str = key(
        "read_committed",
        "With read_committed, the consumer skips aborted transactions and waits for open ones. "
        "With read_uncommitted, it receives their records too.",
        choices=("read_uncommitted", "read_committed"),
        lower=True,
    )
    session_timeout_ms: int = key(
        10_000,
        "A member that sends no heartbeat for this long loses its partitions.",
        minimum=1_000,
    )
    heartbeat_interval_ms: int = key(
        0, "Time between heartbeats. 0: the coordinator decides.", minimum=0
    )
    max_poll_interval_ms: int = key(
        300_000, "A member that does not poll for this long leaves the group.", minimum=1_000
    )
    max_poll_records: int = key(500, "Maximum records per poll().", minimum=1)
    fetch_min_bytes: int = key(
        1, "Brokers send records once this many bytes are available.", minimum=0
    )
    fetch_max_wait_ms: int = key(
        500,
        "After this time, brokers send the available records even if they are below "
        "fetch.min.bytes.",
        minimum=0,
    )
    fetch_max_bytes: int = key(
        16 * 1024 * 1024,
        "Bytes from one broker that may be in transit or buffered in the client. The consumer also "
        "keeps the records of its last two polls in memory, up to twice this size.",
        minimum=1_024,
    )
    max_partition_fetch_bytes: int = key(
        1024 * 1024,
        "Maximum bytes of one partition's records in a single gRPC message from a broker.",
        minimum=1_024,
    )
    partition_assignment_strategy: str = key(
        "uniform", "How the coordinator assigns partitions.", choices=("uniform", "range")
    )
    check_crcs: bool = key(True, "Check the checksum of every batch.")
    key_deserializer: Callable[[bytes], Any] | None = field(
        default=None, metadata=callable_key("Called with each non-null key.")
    )
    value_deserializer: Callable[[bytes], Any] | None = field(
        default=None, metadata=callable_key("Called with each non-null value.")
    )

    @property
    def reset_policy(self) -> str:
        """The effective value of auto.offset.reset."""
        return self.auto_offset_reset or ("earliest" if self.group_id else "latest")

    def validate(self) -> None:
        """Check that the settings are consistent. Raises InvalidConfigError."""
        ClientConfig.validate(self)
        if self.group_instance_id and not self.group_id:
            raise InvalidConfigError("group.instance.id needs group.id")
        if self.heartbeat_interval_ms * 2 > self.session_timeout_ms:
            raise InvalidConfigError(
                "heartbeat.interval.ms must be at most half of session.timeout.ms"
            )
        if self.max_partition_fetch_bytes > self.message_max_bytes - 64 * 1024:
            raise InvalidConfigError(
                "max.partition.fetch.bytes must be at least 64 KiB smaller than message.max.bytes"
            )


@dataclass(frozen=True, kw_only=True, slots=True)
class QueueConsumerConfig(ClientConfig):
    """The settings of ``QueueConsumer`` and ``AsyncQueueConsumer``."""

    client_id: str = key(
        "", "Name of this worker in logs and descriptions. Empty: its host name and process id."
    )
    key_deserializer: Callable[[bytes], Any] | None = field(
        default=None, metadata=callable_key("Called with each non-null key.")
    )
    value_deserializer: Callable[[bytes], Any] | None = field(
        default=None, metadata=callable_key("Called with each non-null value.")
    )


@dataclass(frozen=True, kw_only=True, slots=True)
class AdminConfig(ClientConfig):
    """The settings of ``Admin`` and ``AsyncAdmin``."""


CLIENTS: Mapping[str, type[ClientConfig]] = {
    "producer": ProducerConfig,
    "consumer": ConsumerConfig,
    "queue consumer": QueueConsumerConfig,
    "admin": AdminConfig,
}

# Alternative names that Kafka clients use for settings.
SYNONYMS = {
    "metadata_broker_list": "bootstrap_servers",
    "sasl_username": "username",
    "sasl_password": "password",
    "sasl_plain_username": "username",
    "sasl_plain_password": "password",
    "sasl_mechanisms": "sasl_mechanism",
    "compression_codec": "compression_type",
    "queue_buffering_max_ms": "linger_ms",
    "message_send_max_retries": "retries",
    "request_required_acks": "acks",
    "max_in_flight": "max_in_flight_requests_per_connection",
    "message_timeout_ms": "delivery_timeout_ms",
    "delivery_timeout": "delivery_timeout_ms",
}


def common_settings(config: ClientConfig) -> dict[str, Any]:
    """Return the settings with which another kind of client connects in the same way. It keeps its
    own defaults."""
    return {
        entry.name: value
        for entry in fields(ClientConfig)
        if (value := getattr(config, entry.name)) != entry.default
    }


def dotted(name: str) -> str:
    """Return the dotted spelling of a setting, as used in documentation and error messages."""
    return name.replace("_", ".")


def standard_name(name: str) -> str:
    """Return the documented name for any spelling or synonym. An unknown name is unchanged."""
    normal = _field_name(name)
    return dotted(normal) if _clients_of(normal) else name


def _field_name(name: str) -> str:
    normal = str(name).replace(".", "_").replace("-", "_")
    return SYNONYMS.get(normal, normal)


def _clients_of(name: str) -> list[str]:
    return [
        client
        for client, table in CLIENTS.items()
        if any(field.name == name for field in fields(table))
    ]


def _known_name(table: type[ClientConfig], name: str, *, from_mapping: bool = False) -> str | None:
    """Return a setting's field name, or None for another client's setting in a shared mapping."""
    normal = _field_name(name)
    own = [field.name for field in fields(table)]
    if normal in own:
        return normal
    clients = _clients_of(normal)
    if clients and from_mapping:
        _log.warning("ignoring %s: it is a setting of the %s", dotted(normal), clients[0])
        return None
    if clients:
        raise InvalidConfigError(
            f"{dotted(normal)} is a setting of the {' or '.join(clients)} only"
        )
    reason = unsupported_reason(dotted(normal))
    if reason is not None:
        raise InvalidConfigError(reason)
    nearest = similar(normal, [*own, *SYNONYMS], similarity=0.5)
    hint = f"; did you mean {dotted(nearest[0])}?" if nearest else ""
    raise InvalidConfigError(f"unknown setting {masked(repr(name))}{hint}")


def describe_keys(client: str) -> Iterator[tuple[str, str, str]]:
    """Yield (dotted name, default, description) for each setting of a client type.

    ``client`` is "producer", "consumer", "queue consumer" or "admin".
    """
    for entry in fields(CLIENTS[client]):
        default = entry.default
        shown = ",".join(default) if isinstance(default, tuple) else str(default)
        yield dotted(entry.name), shown, entry.metadata["documentation"]
