"""Connections to the other nodes of the cluster: one channel per node, opened on first use.

Callers pass the node's id as well as its address, because with TLS the peer must prove that it is
that node before anything is sent to it.
"""

import asyncio
from collections.abc import Callable, Sequence

import grpc
from msgspec import Struct

from millstream.transport import Channel
from millstream.transport.channel import MEMORY_POOL

ChannelOptions = Sequence[tuple[str, int | str]]
#: Opens a channel to a node (id, host:port) with these options.
Dial = Callable[[int, str, ChannelOptions], grpc.aio.Channel]

# The largest message that a node accepts or sends.
MESSAGE_BYTES_MAX = 16 * 1024 * 1024
#: The prefix of the user agent in every call that a node makes.
NODE_AGENT = "millstream-node"
OPTIONS: ChannelOptions = (
    ("grpc.primary_user_agent", NODE_AGENT),
    ("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),
    ("grpc.max_send_message_length", MESSAGE_BYTES_MAX),
    # Detects a dead host even if nothing is sent to it. The timeout is long because, with nodes of
    # released versions, the response to a ping may wait behind other data on a slow link.
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 30_000),
    # Reconnect quickly to a restarted node. The default backoff grows to two minutes.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1_000),
    # Despite its name, this is how long an attempt to connect may take. A busy node, or a TLS
    # handshake between zones, needs more than the shortest pause between attempts.
    ("grpc.min_reconnect_backoff_ms", 2_000),
)
#: For streams that a node reads only as fast as a client does. They must not use up the memory
#: that replication, Raft and heartbeats need for their responses.
RELAY_OPTIONS: ChannelOptions = (*OPTIONS, (MEMORY_POOL, "relayed"))
_CHANNELS_MAX = 256
# How long a channel may fail before it is replaced. A new channel connects without a backoff.
_FAILING_S_MAX = 1.0
# How long calls on a replaced channel may still run. After that they are cancelled.
_GRACE_S = 1.0


def dial_plaintext(node_id: int, address: str, options: ChannelOptions) -> grpc.aio.Channel:
    """A channel without encryption, for loopback and for networks declared safe."""
    return Channel(address, options)


def dialling_itself_at(listener: str, own_id: int, dial: Dial) -> Dial:
    """Wrap ``dial`` so that the node ``own_id`` connects to itself through its listener address.
    Its advertised address may only work from another network, for example with a port mapping."""

    def chosen(node_id: int, address: str, options: ChannelOptions) -> grpc.aio.Channel:
        return dial(node_id, listener if node_id == own_id else address, options)

    return chosen


class _OpenChannel(Struct, frozen=True):
    address: str
    channel: grpc.aio.Channel
    opened_s: float


class NodeChannels:
    """Keeps one channel per node, and replaces it if the address changed or connecting fails."""

    def __init__(
        self,
        dial: Dial = dial_plaintext,
        channels_max: int = _CHANNELS_MAX,
        options: ChannelOptions = OPTIONS,
        failing_s_max: float = _FAILING_S_MAX,
    ) -> None:
        self._dial = dial
        self._options = options
        self._failing_s_max = failing_s_max
        self._channels_max = channels_max
        # Least recently used first.
        self._channels: dict[int, _OpenChannel] = {}
        self._closing: set[asyncio.Future[None]] = set()

    def to(self, node_id: int, address: str) -> grpc.aio.Channel:
        """Return the channel to a node at host:port. If there are too many channels, the least
        recently used one is closed."""
        now_s = asyncio.get_running_loop().time()
        opened = self._channels.pop(node_id, None)
        if opened is not None and (opened.address != address or self._fails(opened, now_s)):
            self._close(opened.channel)
            opened = None
        if opened is None:
            if len(self._channels) >= self._channels_max:
                self._close(self._channels.pop(next(iter(self._channels))).channel)
            opened = _OpenChannel(address, self._dial(node_id, address, self._options), now_s)
        self._channels[node_id] = opened
        return opened.channel

    def discard(self, node_id: int) -> None:
        """Close the channel to a node, so that the next call resolves its host name again."""
        opened = self._channels.pop(node_id, None)
        if opened is not None:
            self._close(opened.channel)

    def _fails(self, opened: _OpenChannel, now_s: float) -> bool:
        """True if there is no connection although there was time to establish one."""
        state = opened.channel.get_state()
        failed = state is grpc.ChannelConnectivity.TRANSIENT_FAILURE
        return failed and now_s - opened.opened_s >= self._failing_s_max

    def _close(self, channel: grpc.aio.Channel) -> None:
        closing = asyncio.ensure_future(channel.close(_GRACE_S))
        self._closing.add(closing)
        closing.add_done_callback(self._closing.discard)

    async def close(self) -> None:
        """Close all channels; calls on them fail."""
        channels, self._channels = list(self._channels.values()), {}
        await asyncio.gather(*(opened.channel.close() for opened in channels), *self._closing)
