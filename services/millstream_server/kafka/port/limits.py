"""The limits on the resources that clients of the Kafka port may use."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Limits:
    """The first three are set by the node's configuration."""

    request_bytes_max: int
    connections_max: int
    idle_ms_max: int
    # How long a client may stall while it reads a response or sends a request.
    stall_ms_max: int = 60_000
    # How long a client may keep the node behind with a deep queue of requests: see ``Backlog``.
    # Half of the shortest default request timeout among Kafka's clients.
    backlog_ms_max: int = 15_000
    # After such a client is disconnected, new connections of its host are not served for this long.
    reconnect_pause_ms: int = 2_000
    # Requests that have not begun and responses that were not taken, of all connections. Above half
    # of it fetches get one batch each; above it, the connection that holds the most is closed.
    # ``RequestMemory`` keeps requests well below it.
    held_bytes_max: int = 512 * 1024 * 1024
    # Requests of one connection whose responses are not sent yet; beyond it, none is read.
    unanswered_max: int = 256
