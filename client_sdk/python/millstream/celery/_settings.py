"""Reads the transport's settings from the broker URL, Celery's settings and the environment."""

from collections.abc import Mapping
from dataclasses import dataclass, field, fields, replace
from functools import cache
from typing import Any

from kombu import Connection
from kombu.utils.url import parse_url

from millstream._client.config import ClientConfig, ProducerConfig, standard_name
from millstream._errors import InvalidConfigError
from millstream._loggers import get_logger
from millstream.celery._names import DEFAULT_NAMESPACE, is_namespace
from millstream.celery._priorities import DEFAULT_STEPS, check_steps
from millstream.shared.limits import RECORD_BYTES_MAX

_log = get_logger("millstream.celery")
DEFAULT_PORT = 9092
# The transport options that are arguments of ``QueueConsumer``.
_QUEUE_OPTIONS = ("lock_duration", "max_attempts")
# Kombu keeps its retry policy among the transport options.
_KOMBU_OPTIONS = frozenset(
    {
        "callback",
        "connect_retries_timeout",
        "errback",
        "interval_max",
        "interval_start",
        "interval_step",
        "max_retries",
        "on_revive",
        "retry_errors",
    }
)
# The options of Redis, SQS and AMQP, which an application may keep after it has changed its URL.
_FOREIGN_OPTIONS = frozenset(
    {
        "ack_emulation",
        "body_encoding",
        "client-config",
        "client_name",
        "client_properties",
        "confirm_publish",
        "confirm_timeout",
        "deadletter_queue",
        "fanout_patterns",
        "fanout_prefix",
        "global_keyprefix",
        "health_check_interval",
        "is_secure",
        "master_name",
        "max_connections",
        "min_other_sentinels",
        "polling_interval",
        "predefined_queues",
        "priority_steps",
        "queue_name_prefix",
        "queue_order_strategy",
        "read_timeout",
        "region",
        "retry_on_timeout",
        "retry_policy",
        "sentinel_kwargs",
        "sep",
        "socket_connect_timeout",
        "socket_keepalive",
        "socket_keepalive_options",
        "socket_settings",
        "socket_timeout",
        "sqs-creation-attributes",
        "sts_role_arn",
        "sts_token_timeout",
        "unacked_index_key",
        "unacked_key",
        "unacked_mutex_expire",
        "unacked_mutex_key",
        "unacked_restore_limit",
        "visibility_timeout",
        "wait_time_seconds",
        "write_timeout",
    }
)
# The keys of ``broker_use_ssl``, which may also begin with "ssl_".
_TLS_FILES = {
    "ca_certs": "ssl.ca.location",
    "certfile": "ssl.certificate.location",
    "keyfile": "ssl.key.location",
}
# The SDK's advice about TLS, and the words for the same settings in Celery.
_CELERY_TERMS = {
    "set security.protocol=SSL": "use millstreams://",
    "set security.protocol=PLAINTEXT": "use millstream:// without broker_use_ssl",
    **{setting: f"broker_use_ssl[{name!r}]" for name, setting in _TLS_FILES.items()},
}
# The same variables as for the command line.
_CREDENTIAL_VARIABLES = {
    "MILLSTREAM_TOKEN": "token",
    "MILLSTREAM_TOKEN_FILE": "token.file",
    "MILLSTREAM_USERNAME": "username",
    "MILLSTREAM_PASSWORD": "password",
}
_CREDENTIALS = frozenset({*_CREDENTIAL_VARIABLES.values(), "token.callback"})
# ``delay()`` often runs in a web request, which should fail before gunicorn's timeout of 30 s.
_DELIVERY_TIMEOUT_MS = 20_000
# A task's messages wait out an outage, because Celery drops a retry or the rest of a chain that it
# cannot send.
_TASK_TIMEOUT_MS = 24 * 60 * 60 * 1000
# A topic's limit leaves a margin for the encoding of a record, up to the cluster's maximum.
_OVERHEAD_BYTES = 64 * 1024


@dataclass(frozen=True, slots=True)
class BrokerSettings:
    """The settings of a connection. Connections with equal settings share their clients."""

    namespace: str
    # The settings of the SDK's clients, by their dotted names.
    producer: Mapping[str, Any] = field(repr=False)
    client: Mapping[str, Any] = field(repr=False)
    # Keyword arguments of ``QueueConsumer``.
    queue: Mapping[str, Any]
    # The settings of new topics.
    topic: Mapping[str, str]
    # True if max.message.bytes of an existing topic is raised for a larger message.
    raises_limits: bool = False
    # Empty without the option ``priorities``.
    priority_steps: tuple[int, ...] = ()

    @property
    def timeout_s(self) -> float:
        """How long a call may wait for the cluster."""
        return float(self.producer["delivery.timeout.ms"] / 1000)

    @property
    def timed_client(self) -> Mapping[str, Any]:
        """The settings of a client whose calls fail after ``timeout_s``."""
        return {"default.api.timeout.ms": self.producer["delivery.timeout.ms"], **self.client}


def read_settings(
    connection: Connection, environment: Mapping[str, str], *, tls: bool
) -> BrokerSettings:
    """Return the settings of a Kombu connection. Raises InvalidConfigError."""
    namespace = connection.virtual_host.strip("/") or DEFAULT_NAMESPACE
    if not is_namespace(namespace):
        raise InvalidConfigError(
            f"the path of the broker URL is {namespace!r}, but it begins the names of topics, and "
            "must have at most 64 of the characters a-z A-Z 0-9 _ -"
        )
    options = {
        name: value
        for name, value in connection.transport_options.items()
        if name not in _KOMBU_OPTIONS
    }
    queue = {name: options.pop(name) for name in _QUEUE_OPTIONS if name in options}
    priority_steps = _take_priority_steps(options)
    options = _client_options(options)

    given: dict[str, Any] = {"client.id": "celery"}
    if servers := servers_of(connection) or environment.get("MILLSTREAM_BOOTSTRAP_SERVERS"):
        given["bootstrap.servers"] = servers
    if tls or connection.ssl:
        given.update(_tls_settings(connection.ssl))
    if connection.userid or connection.password:
        given.update(username=connection.userid, password=connection.password)
    given.update(options)
    if _CREDENTIALS.isdisjoint(given):
        for variable, name in _CREDENTIAL_VARIABLES.items():
            if environment.get(variable):
                given[name] = environment[variable]

    client_names = {standard_name(setting.name) for setting in fields(ClientConfig)}
    client = {name: value for name, value in given.items() if name in client_names}
    producer = _producer_settings(given)
    record_bytes = min(producer["max.request.size"] + _OVERHEAD_BYTES, RECORD_BYTES_MAX)
    return BrokerSettings(
        namespace,
        producer,
        client,
        queue,
        topic={"max.message.bytes": str(record_bytes)},
        raises_limits="max.request.size" in given,
        priority_steps=priority_steps,
    )


def _take_priority_steps(options: dict[str, Any]) -> tuple[int, ...]:
    """Remove the options about priorities, and return the steps.

    ``priority_steps`` alone enables nothing. An application may have kept it from Redis
    without using priorities, which need a topic for each step.
    """
    is_enabled = options.pop("priorities", False)
    if not isinstance(is_enabled, bool):
        raise InvalidConfigError(
            f"the transport option priorities must be True or False, not {is_enabled!r}"
        )
    return check_steps(options.pop("priority_steps", DEFAULT_STEPS)) if is_enabled else ()


def settings_for_tasks(settings: BrokerSettings) -> BrokerSettings:
    """Return the settings for the messages that a worker's tasks send."""
    calls = {"default.api.timeout.ms": _TASK_TIMEOUT_MS}
    sends = {"delivery.timeout.ms": _TASK_TIMEOUT_MS, "max.block.ms": _TASK_TIMEOUT_MS}
    return replace(
        settings,
        producer={**settings.producer, **calls, **sends},
        client={**settings.client, **calls},
    )


def in_celery_terms(message: str) -> str:
    """Return an error message of the SDK with the TLS settings as a user of Celery writes them."""
    for setting, term in _CELERY_TERMS.items():
        message = message.replace(setting, term)
    return message


def _client_options(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings of the SDK among transport options, by their dotted names."""
    known = {standard_name(setting.name) for setting in fields(ProducerConfig)}
    others = {name for name in options if standard_name(name) not in known}
    if unknown := sorted(others - _FOREIGN_OPTIONS):
        raise InvalidConfigError(
            f"unknown setting in broker_transport_options: {', '.join(unknown)}; Millstream's "
            f"options are {', '.join(_QUEUE_OPTIONS)}, priorities and the settings of its producer"
        )
    if others:
        _warn_of_ignored(", ".join(sorted(others)))
    return {standard_name(name): value for name, value in options.items() if name not in others}


@cache  # Celery opens many connections, and one warning is enough.
def _warn_of_ignored(names: str) -> None:
    _log.warning("ignoring broker_transport_options that are for other brokers: %s", names)


def servers_of(connection: Connection) -> str:
    """Return the addresses of all URLs. The SDK fails over among them, so Kombu need not."""
    urls = [parse_url(url) for url in connection.alt]
    urls = urls or [{"hostname": connection.hostname, "port": connection.port}]
    return ",".join(_address(url["hostname"], url["port"]) for url in urls if url["hostname"])


def _address(host: str, port: int | None) -> str:
    if ":" in host:
        host = f"[{host}]"
    return f"{host}:{port or DEFAULT_PORT}"


def _tls_settings(use_ssl: object) -> dict[str, Any]:
    settings: dict[str, Any] = {"security.protocol": "SSL"}
    if isinstance(use_ssl, Mapping):
        for name, value in use_ssl.items():
            if (setting := _TLS_FILES.get(name.removeprefix("ssl_"))) is not None:
                settings[setting] = str(value)
            elif name.removeprefix("ssl_") != "cert_reqs" or not value:
                raise InvalidConfigError(
                    f"the TLS option {name}={value!r} is not supported: the broker's certificate "
                    f"is always verified, and the options are {', '.join(_TLS_FILES)}"
                )
    return settings


def _producer_settings(given: Mapping[str, Any]) -> dict[str, Any]:
    # The other timeouts follow delivery.timeout.ms, so that this one option limits ``delay()``.
    chosen = ProducerConfig.resolve({**given, "request.timeout.ms": 1})
    if "delivery.timeout.ms" in given:
        timeout_ms = chosen.delivery_timeout_ms
    elif "request.timeout.ms" in given:
        request_ms = ProducerConfig.resolve(given).request_timeout_ms
        timeout_ms = max(_DELIVERY_TIMEOUT_MS, request_ms + int(chosen.linger_ms) + 1)
    else:
        timeout_ms = _DELIVERY_TIMEOUT_MS + int(chosen.linger_ms)
    record_bytes = chosen.message_max_bytes - _OVERHEAD_BYTES
    if "max.request.size" in given:
        record_bytes = chosen.max_request_size
    settings = {
        "max.block.ms": timeout_ms,
        "request.timeout.ms": max(1, timeout_ms - int(chosen.linger_ms) - 1),
        **given,
        "delivery.timeout.ms": timeout_ms,
        "max.request.size": min(record_bytes, RECORD_BYTES_MAX),
    }
    config = ProducerConfig.resolve(settings)
    if config.acks != -1 or not config.idempotent or config.transactional_id:
        raise InvalidConfigError(
            "Celery's tasks are sent with acks=all, with idempotence and without transactions, so "
            "that none is lost or duplicated; remove these transport options"
        )
    return settings
