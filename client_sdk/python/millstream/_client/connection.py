"""Channel options, broker selection, and the watch's topic filter. This module does no I/O."""

from collections.abc import Iterable

from millstream._client.cluster import ClusterCache
from millstream._client.config import ClientConfig, ConsumerConfig

# The maximum number of topics in a watch. A client that uses more watches all topics.
_WATCHED_TOPICS_MAX = 1_000
#: How long a channel may keep failing before it is replaced. A new channel connects immediately,
#: and uses renewed certificates.
FAILING_MS_MAX = 1_000
# The window of a consumer's streams. A broker sends the next responses of 1 MiB while the consumer
# decodes the first. Other clients may leave streams unread, which would fill their connection.
_CONSUMER_WINDOW_BYTES = 4 * 1024 * 1024
# Kafka allows 10 s to set up a connection; we try another broker sooner.
_CONNECT_TIMEOUT_MS = 5_000


def channel_options(config: ClientConfig) -> list[tuple[str, int | str]]:
    """Return the gRPC channel arguments for every connection."""
    options: list[tuple[str, int | str]] = [
        ("grpc.max_receive_message_length", config.message_max_bytes),
        ("grpc.max_send_message_length", config.message_max_bytes),
        # Detect a dead peer or a broken network without waiting for TCP to time out.
        ("grpc.keepalive_time_ms", config.keepalive_time_ms),
        ("grpc.keepalive_timeout_ms", config.keepalive_timeout_ms),
        ("grpc.initial_reconnect_backoff_ms", config.reconnect_backoff_ms),
        # Despite its name, this is the timeout of a connection attempt.
        ("grpc.min_reconnect_backoff_ms", _CONNECT_TIMEOUT_MS),
        ("grpc.max_reconnect_backoff_ms", config.reconnect_backoff_max_ms),
        ("grpc.client_idle_timeout_ms", config.connections_max_idle_ms),
        ("grpc.primary_user_agent", f"{config.client_id} millstream-python"),
    ]
    if isinstance(config, ConsumerConfig):
        options.append(("grpc.http2.lookahead_bytes", _CONSUMER_WINDOW_BYTES))
    return options


class AddressBook:
    """Chooses the broker for calls that any broker can serve.

    Known brokers come first, and then the bootstrap addresses. After a failure, the next address is
    used.
    """

    def __init__(self, bootstrap: tuple[str, ...], cluster: ClusterCache, start: int = 0) -> None:
        self._bootstrap = bootstrap
        self._cluster = cluster
        # Incremented after each failure. `start` spreads clients over the brokers.
        self._turn = start
        self._failed_in_a_row = 0

    def addresses(self) -> list[str]:
        """All candidates, in the order in which they are tried."""
        known = sorted(node.address for node in self._cluster.brokers())
        return [*known, *(address for address in self._bootstrap if address not in known)]

    def current(self) -> str:
        """The address to use now. A fenced node may be frozen, so it is tried only after all the
        others have failed."""
        candidates = self.addresses()
        fenced = {node.address for node in self._cluster.nodes.values() if node.fenced}
        unfenced = [address for address in candidates if address not in fenced]
        if self._failed_in_a_row < len(unfenced):
            candidates = unfenced
        return candidates[self._turn % len(candidates)]

    def failed(self, address: str) -> None:
        """Switch to the next address, if ``address`` is still the current one."""
        if self.current() == address:
            self._turn += 1
            self._failed_in_a_row += 1

    def prefer_known(self) -> None:
        """Continue with a known broker: a bootstrap address may be an alias of a fenced node."""
        self._turn %= len(self._cluster.brokers())
        self._failed_in_a_row = 0

    def answered(self) -> None:
        """Record that the current address has responded."""
        self._failed_in_a_row = 0

    @property
    def all_failed(self) -> bool:
        """True if every address has failed since the last success."""
        return self._failed_in_a_row >= len(self.addresses())


class TopicFilter:
    """The topics that a client uses, and therefore watches."""

    def __init__(self) -> None:
        self._used: set[str] = set()
        self.all_topics = False

    def use(self, name: str) -> bool:
        """Add a topic. Returns True if the watch must be reopened with the larger filter."""
        if name in self._used:
            return False
        self._used.add(name)
        if self.all_topics:
            return False
        self.all_topics = len(self._used) > _WATCHED_TOPICS_MAX
        return True

    def forget(self, names: Iterable[str]) -> None:
        """Omit these topics the next time that the watch is opened."""
        for name in names:
            self._used.discard(name)

    @property
    def names(self) -> list[str]:
        """The topic names to send. Empty if all topics are watched."""
        return [] if self.all_topics else sorted(self._used)
