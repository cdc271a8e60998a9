"""Sends messages between voters over gRPC, with one client-streaming call to each other voter.
Messages are Protobuf, and arrive in order and at most once.

Everything here runs on the event loop. An incoming message is decoded and validated, then passed to
``Events``. An outgoing message waits in a bounded queue for its voter, and is encoded when it is
sent. The queue is cleared when the connection breaks: Raft sends lost messages again, but PySyncObj
cannot handle late or duplicate messages.

A node's log may be too old to name the current leader, so it accepts streams from any metadata node
of its cluster. Both nodes must have the same initial voters, because a node that was formatted
without ``--join`` has an unrelated log.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, Protocol

import grpc
import structlog

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import raft_pb2 as wire
from millstream_protocol.v1 import raft_pb2_grpc
from millstream_protocol.v1.metadata_command_pb2 import MetadataVersionReport
from millstream_raft.membership.addresses import AnnouncedAddress
from millstream_raft.network.raft_codec import MalformedMessage, decode, encode
from millstream_raft.raft_config import RaftConfig
from millstream_raft.raft_messages import AppendEntries, InstallSnapshot, RaftEnvelope

_log = structlog.get_logger()
#: Messages are coalesced up to this size. It and the largest message are both below 4 MiB.
_COALESCED_BYTES_MAX = 1 << 20
_OVERHEAD_BYTES = 64
_CONNECT_TIMEOUT_S = 5.0
# A restart takes less time than this, so a longer outage of a voter is logged as a warning.
_RESTART_S = 30.0
#: Initial metadata of a stream whose hello was accepted.
_ACCEPTED = ("raft-hello", "accepted")

#: Options of channels between voters.
CHANNEL_OPTIONS: tuple[tuple[str, int], ...] = (
    # Detect a dead host sooner than TCP does. A live host responds to pings automatically.
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 30_000),
    # Reconnect to a restarted voter within an election timeout.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 300),
    # Despite its name, this is the timeout of a connection attempt.
    ("grpc.min_reconnect_backoff_ms", 2_000),
)

ChannelFactory = Callable[[int, str], grpc.aio.Channel]


class IncomingStream(Protocol):
    """The server's side of a call from another voter."""

    async def read(self) -> Any:
        """Return the next request, or ``grpc.aio.EOF`` after the last one."""

    async def send_initial_metadata(self, metadata: Any, /) -> None:
        """Send the response headers."""


class Peer(Protocol):
    """The caller of an incoming stream."""

    def check_is_node(self, node_id: int) -> None:
        """Raise ServiceError unless the caller is the node with this id."""


class Events(Protocol):
    """The node behind a ``Link``. Called on the event loop."""

    def peer_connected(self, peer: int) -> None:
        """From now on, messages can be sent to a voter."""

    def peer_disconnected(self, peer: int) -> None:
        """The connection to a voter was lost, together with the messages that were queued for
        it."""


class Receiver(Protocol):
    """The node behind a ``RaftServicer``. Called on the event loop."""

    def check_caller(self, hello: wire.RaftHello) -> None:
        """Raise ServiceError unless this node accepts messages from the sender of this hello."""

    def message_arrived(self, sender: int, envelope: RaftEnvelope) -> None:
        """A message from a node arrived. Called in the order in which that node sent them."""

    def callers_changed(self) -> None:
        """An incoming stream was opened or closed."""


class PeerQueue:
    """The messages that wait to be sent to one voter."""

    def __init__(self, config: RaftConfig) -> None:
        self._config = config
        self._waiting: deque[tuple[RaftEnvelope, int]] = deque()
        self._bytes = 0
        self.changed = asyncio.Event()

    def __len__(self) -> int:
        return len(self._waiting)

    def put(self, envelope: RaftEnvelope) -> bool:
        """Add a message. False if it was dropped because the queue is full."""
        size = _size(envelope)
        limit = self._config.queue_bytes_max
        if isinstance(envelope.message, InstallSnapshot):
            limit += self._config.snapshot_bytes_max  # all parts are queued at once
        if len(self._waiting) >= self._config.queue_messages_max or self._bytes + size > limit:
            return False
        self._waiting.append((envelope, size))
        self._bytes += size
        self.changed.set()
        return True

    def take(self) -> list[RaftEnvelope]:
        """Remove and return the oldest messages, as many as fit into one request."""
        taken: list[RaftEnvelope] = []
        size = 0
        while self._waiting:
            envelope, following = self._waiting[0]
            if taken and size + following > _COALESCED_BYTES_MAX:
                break
            self._waiting.popleft()
            size += following
            taken.append(envelope)
        self._bytes -= size
        return taken

    def clear(self) -> None:
        """Drop all messages."""
        self._waiting.clear()
        self._bytes = 0


class Link:
    """The outgoing stream to one voter. It is opened again whenever it breaks, each time at the
    next of its addresses."""

    def __init__(
        self,
        peer_id: int,
        addresses: Sequence[str],
        hello: Callable[[], wire.RaftHello],
        events: Events,
        config: RaftConfig,
        channel_factory: ChannelFactory,
    ) -> None:
        self._peer_id = peer_id
        self._addresses = addresses
        self._address = addresses[0]
        self._hello = hello
        self._events = events
        self._config = config
        self._channel_factory = channel_factory
        self._queue = PeerQueue(config)
        self._connected = False
        # The start of the current outage, on the event loop's clock.
        self._outage_since_s: float | None = None
        self._outage_warned = False
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Start connecting."""
        name = f"raft link to {self._peer_id}"
        self._task = asyncio.get_running_loop().create_task(self._run(), name=name)

    def adopt(self, addresses: Sequence[str]) -> bool:
        """Replace the addresses, if they include the one in use. Otherwise return False."""
        if self._address not in addresses:
            return False
        self._addresses = addresses
        return True

    async def stop(self) -> None:
        """Close the stream."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)

    def send(self, envelope: RaftEnvelope) -> None:
        """Send a message. It is dropped if there is no connection or the queue is full."""
        if self._connected:
            self._queue.put(envelope)

    async def _run(self) -> None:
        while True:
            # A new channel each time: it resolves the name at once, and does not keep a dead
            # connection.
            channel = self._channel_factory(self._peer_id, self._address)
            try:
                stub = raft_pb2_grpc.RaftServiceStub(channel)
                await self._run_stream(stub, was_reached=await self._reach(channel))
            except grpc.RpcError, grpc.aio.UsageError, asyncio.InvalidStateError:
                pass  # the other voter is stopping or restarting
            except TimeoutError:
                self._log_outage("no response")
            except Exception:  # noqa: BLE001 - without this task the voter is isolated
                _log.exception("connection to a metadata node failed", peer_id=self._peer_id)
            finally:
                await channel.close()
            await asyncio.sleep(self._config.reconnect_pause_ms / 1000)
            following = self._addresses.index(self._address) + 1
            self._address = self._addresses[following % len(self._addresses)]

    async def _reach(self, channel: grpc.aio.Channel) -> bool:
        try:
            async with asyncio.timeout(_CONNECT_TIMEOUT_S):
                await channel.channel_ready()
        except TimeoutError:
            return False  # the next call fails too, and reports the reason
        return True

    def _log_outage(self, why: str, *, refused: bool = False) -> None:
        """Log why the voter cannot be reached. The line is a warning, once per outage, if the voter
        rejects this node or the outage lasts longer than a restart."""
        now_s = asyncio.get_running_loop().time()
        is_news = self._outage_since_s is None
        since_s = self._outage_since_s = self._outage_since_s or now_s
        facts = {"peer_id": self._peer_id, "address": self._address, "reason": why}
        if (refused or now_s - since_s >= _RESTART_S) and not self._outage_warned:
            self._outage_warned = True
            _log.warning("cannot connect to metadata node", **facts)
        elif is_news:
            _log.info("cannot connect to metadata node yet", **facts)

    async def _handshake(self, call: Any, was_reached: bool) -> bool:
        """Send the hello, and return True if the voter accepted it. No message may be sent before
        that."""
        async with asyncio.timeout(_CONNECT_TIMEOUT_S):
            try:
                await call.write(wire.SendMessagesRequest(hello=self._hello()))
                greeting = await call.initial_metadata()
            except grpc.RpcError, asyncio.InvalidStateError:
                greeting = None
            if greeting is not None and _ACCEPTED in tuple(greeting):
                return True
            # A rejection may have initial metadata too, but it lacks this entry.
            stops = was_reached and await call.code() is grpc.StatusCode.UNAVAILABLE
            if not stops:
                self._log_outage(await call.details(), refused=was_reached)
            return False

    async def _run_stream(self, stub: Any, was_reached: bool) -> None:
        call = stub.SendMessages()
        call.add_done_callback(lambda _: self._queue.changed.set())
        try:
            if not await self._handshake(call, was_reached):
                return
            self._queue.clear()
            self._connected = True
            self._outage_since_s, self._outage_warned = None, False
            self._events.peer_connected(self._peer_id)
            while not call.done():
                self._queue.changed.clear()
                while (batch := self._queue.take()) and not call.done():
                    messages = wire.RaftMessages(messages=map(encode, batch))
                    await call.write(wire.SendMessagesRequest(messages=messages))
                if not call.done():
                    await self._queue.changed.wait()
        finally:
            call.cancel()
            if self._connected:
                self._connected = False
                self._queue.clear()
                self._events.peer_disconnected(self._peer_id)


class RaftServicer:
    """The incoming streams of the other voters."""

    def __init__(self, cluster_id: str, node_id: int, receiver: Receiver) -> None:
        self._cluster_id = cluster_id
        self._node_id = node_id
        self._receiver = receiver
        self._stopped = False
        self._streams: set[asyncio.Task[Any]] = set()
        #: Version of Millstream on each voter, from the hello of its last connection.
        self.versions: dict[int, str] = {}
        #: The report in the hello of each voter's newest stream, for as long as that is open.
        self.metadata_versions: dict[int, MetadataVersionReport] = {}
        #: The address in the hello of each node's newest stream, for as long as that is open.
        self.announced: dict[int, AnnouncedAddress] = {}
        #: The number of each voter's newest stream. Older streams are aborted.
        self._stream_numbers: dict[int, int] = {}

    def stop(self) -> None:
        """Stop accepting messages, and close the streams. Otherwise an idle stream would delay the
        server's shutdown until the server aborted it."""
        self._stopped = True
        for stream in self._streams:
            stream.cancel()

    async def send_messages(self, stream: IncomingStream, peer: Peer) -> wire.SendMessagesResponse:
        """Receive the messages of another voter. Raises ServiceError."""
        task = asyncio.current_task()
        assert task is not None
        try:
            return await self._take_all(stream, peer, task)
        except asyncio.CancelledError:
            self._check_running()
            raise
        finally:
            self._streams.discard(task)

    def _check_running(self) -> None:
        if self._stopped:
            raise ServiceError(Reason.NODE_SHUTTING_DOWN, "the node is stopping")

    async def _take_all(
        self, stream: IncomingStream, peer: Peer, task: asyncio.Task[Any]
    ) -> wire.SendMessagesResponse:
        sender = 0
        number = 0
        while (request := await stream.read()) is not grpc.aio.EOF:
            self._check_running()
            if sender == 0:
                sender = self._accept_hello(request, peer)
                self._stream_numbers[sender] = number = self._stream_numbers.get(sender, 0) + 1
                self._keep_hello(sender, request.hello, task)
                await stream.send_initial_metadata((_ACCEPTED,))
                self._check_running()
                # From here on the stream only waits for messages, so ``stop`` may cancel it.
                self._streams.add(task)
            elif self._stream_numbers[sender] != number:
                raise ServiceError(Reason.VERSION_CONFLICT, "replaced by a newer stream")
            else:
                self._take(sender, request)
        # A voter never closes its stream itself, so the connection was lost or a message was too
        # large. gRPC does not reveal which.
        _log.info(
            "connection from a metadata node closed",
            peer_id=sender,
            reason="connection lost or message too large",
        )
        return wire.SendMessagesResponse()

    def _keep_hello(self, sender: int, hello: wire.RaftHello, task: asyncio.Task[Any]) -> None:
        number = self._stream_numbers[sender]
        self.metadata_versions[sender] = hello.metadata_versions
        self.announced.pop(sender, None)
        if hello.address:
            self.announced[sender] = AnnouncedAddress(hello.address, hello.membership_index)
        self._receiver.callers_changed()

        def forget(_: object) -> None:
            if self._stream_numbers[sender] == number:
                del self.metadata_versions[sender]
                self.announced.pop(sender, None)
                self._receiver.callers_changed()

        task.add_done_callback(forget)

    def _accept_hello(self, request: wire.SendMessagesRequest, peer: Peer) -> int:
        if request.WhichOneof("kind") != "hello":
            raise ServiceError(Reason.INVALID_REQUEST, "a stream must begin with a hello")
        hello = request.hello
        if hello.cluster_id != self._cluster_id or hello.to_node_id != self._node_id:
            raise ServiceError(
                Reason.PERMISSION_DENIED,
                f"this is node {self._node_id} of cluster {self._cluster_id}",
            )
        if hello.from_node_id in (0, self._node_id):
            raise ServiceError(Reason.PERMISSION_DENIED, "the caller is not another node")
        peer.check_is_node(hello.from_node_id)
        self._receiver.check_caller(hello)
        self.versions[hello.from_node_id] = hello.version
        return hello.from_node_id

    def _take(self, sender: int, request: wire.SendMessagesRequest) -> None:
        try:
            if request.WhichOneof("kind") != "messages":
                raise MalformedMessage("only messages may follow the hello")
            envelopes = [decode(message) for message in request.messages.messages]
        except MalformedMessage as error:
            raise ServiceError(Reason.INVALID_REQUEST, f"malformed message: {error}") from None
        for envelope in envelopes:
            self._receiver.message_arrived(sender, envelope)


def _size(envelope: RaftEnvelope) -> int:
    match envelope.message:
        case AppendEntries(entries=entries):
            return _OVERHEAD_BYTES + sum(_OVERHEAD_BYTES + len(entry[0]) for entry in entries)
        case InstallSnapshot(part=part) if part is not None:
            return _OVERHEAD_BYTES + len(part.data)
    return _OVERHEAD_BYTES
