"""The limits on the resources that clients of the Kafka port may use."""

from msgspec import Struct


class Limits(Struct, frozen=True):
    """The limits of the Kafka port. The first three come from the node's configuration."""

    request_bytes_max: int
    connections_max: int
    idle_ms_max: int
    # These limits apply until a client that must use SASL has logged in. A JWT of 16 KiB fits.
    login_request_bytes_max: int = 20 * 1024
    login_ms_max: int = 10_000
    # How long a client may stall while it reads a response or sends a request.
    stall_ms_max: int = 60_000
    # How long a client may keep the node behind with a deep queue of requests: see ``Backlog``.
    # Half of the shortest default request timeout among Kafka's clients.
    backlog_ms_max: int = 15_000
    # After such a client is disconnected, new connections of its host are not served for this long.
    reconnect_pause_ms: int = 2_000
    # The limit on queued requests and unsent responses, over all connections. Above half of the
    # limit, each fetch gets only one batch. Above the limit, the connection that holds the most is
    # closed. ``RequestMemory`` keeps requests well below the limit.
    held_bytes_max: int = 512 * 1024 * 1024
    # The limit on the requests of one connection whose responses are not sent yet. At the limit, no
    # more requests are read.
    unanswered_max: int = 256
