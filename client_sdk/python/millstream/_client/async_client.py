"""The base of the asyncio clients: channels, unary calls with retries, metadata."""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any

import grpc
import grpc.aio
from google.protobuf.message import Message

from millstream._client import methods
from millstream._client.authenticator import Authenticator
from millstream._client.clock import Clock, SystemClock, system_random
from millstream._client.cluster import (
    ClusterCache,
    ClusterChange,
    NodeInfo,
    TopicInfo,
    node_from_proto,
)
from millstream._client.config import ClientConfig
from millstream._client.connection import FAILING_MS_MAX, AddressBook, channel_options
from millstream._client.credentials import Credentials
from millstream._client.fork import fork_error, watch_forks
from millstream._client.methods import DESCRIBE_TOPICS
from millstream._client.reachability import Reachability
from millstream._client.retry import Attempts, Random, client_backoff, is_denial
from millstream._client.streaming import with_callbacks
from millstream._client.topic_lookup import TopicLookup, unknown_topic
from millstream._client.watch import OVERDUE_MS, MetadataWatch
from millstream._errors import (
    ClientClosedError,
    ForkedError,
    InvalidConfigError,
    InvalidRequestError,
    MillstreamError,
    TimedOutError,
    UnavailableError,
    UnknownSessionError,
    UnknownTopicError,
)
from millstream._errors.request import CredentialsPendingError
from millstream.shared.backoff import Backoff
from millstream.shared.rpc_method import Method
from millstream.transport import Channel
from millstream.v1 import metadata_service_pb2 as metadata

_FAILING = grpc.ChannelConnectivity.TRANSIENT_FAILURE
# How long calls on a replaced channel may take to finish.
_GRACE_S = 1.0
#: Opens a channel to an address, with options.
OpenChannel = Callable[[str, Sequence[tuple[str, int | str]]], grpc.aio.Channel]


class AsyncClient:
    """The connections of one producer, consumer or admin client to its cluster.

    Use it only from the event loop that called ``start``.
    """

    def __init__(
        self,
        config: ClientConfig,
        *,
        clock: Clock | None = None,
        random: Random | None = None,
        open_channel: OpenChannel | None = None,
        standby_watch: bool = False,
    ) -> None:
        """Create the client without connecting.

        ``open_channel`` replaces the channels of ``millstream.transport``. ``standby_watch`` keeps
        a second metadata watch open at all times.
        """
        if open_channel is not None and config.has_credentials:
            raise InvalidConfigError("a channel from open_channel must send its own credentials")
        self.config = config
        self._open_channel = open_channel or self._open_own_channel
        self.clock = clock or SystemClock()
        # Returns the monotonic time in milliseconds.
        self.now_ms = self.clock.monotonic_ms
        self.random = random or system_random()
        self.cluster = ClusterCache()
        self._credentials = Credentials(config)
        self._authenticator = Authenticator(config, self.clock, self.random)
        self.reachability = Reachability(config, self.cluster)
        self.addresses = AddressBook(
            config.bootstrap_servers,
            self.cluster,
            int(self.random.uniform(0, len(config.bootstrap_servers))),
        )
        # The channel for each address, with the time at which it was opened.
        self._channels: dict[str, tuple[grpc.aio.Channel, int]] = {}
        self._closing: set[asyncio.Future[None]] = set()
        self._coordinators: dict[str, NodeInfo] = {}
        # The address of each unary call in progress that may be abandoned and retried.
        self._calls: dict[asyncio.Timeout, str] = {}
        self.cluster.subscribe(self._on_cluster_change)
        self.watch = MetadataWatch(
            config,
            self.cluster,
            self.addresses,
            self.reachability,
            clock=self.clock,
            random=self.random,
            channel=self.channel,
            on_change=self._wake,
        )
        self._standby_watch = standby_watch
        self._loop: asyncio.AbstractEventLoop | None = None
        # A dictionary instead of a set, so that waiters are woken in arrival order.
        self._waiting: dict[asyncio.Future[None], None] = {}
        self._refusal: MillstreamError | None = ClientClosedError("the client is not started")

    async def start(self) -> None:
        """Connect to any broker and fetch the metadata.

        Raises InvalidConfigError if a TLS file or the token file cannot be read,
        UnauthenticatedError for wrong credentials, and UnavailableError or TimedOutError if no
        broker responds within default.api.timeout.ms. A failure closes the client.
        """
        try:
            await self.connect(self.config.default_api_timeout_ms)
        except BaseException:
            await self.close()
            raise

    def open(self) -> None:
        """Allow calls to the bootstrap servers without fetching the metadata, which may need
        credentials. Raises InvalidConfigError like ``start``."""
        self._credentials.context()
        self._authenticator.start()
        self._refusal = None
        self._loop = asyncio.get_running_loop()
        watch_forks(self)

    async def connect(self, timeout_ms: int) -> None:
        """Like ``start``, but keep connecting in the background after ``timeout_ms``."""
        if self._loop is None:
            self.open()
            self.watch.start(standby=self._standby_watch)
        try:
            await self.wait_until(lambda: self.cluster.known or None, timeout_ms)
        except TimedOutError:
            raise self._why_unreached() from None

    @property
    def _lacks_token(self) -> bool:
        pending = isinstance(self.watch.error, CredentialsPendingError)
        return pending or self._authenticator.is_waiting

    def _why_unreached(self) -> MillstreamError:
        """Return the reason why no broker responded.

        The error is a new object, because an exception keeps the frames that raise it alive.
        """
        error = self.watch.error
        if self._authenticator.is_waiting:
            return CredentialsPendingError("token_callback has not returned a token yet")
        if error is None:
            return TimedOutError(f"no broker responded: {', '.join(self.config.bootstrap_servers)}")
        return type(error)(error.message, details=error.details)

    async def close(self) -> None:
        """Close all connections and fail pending calls. It is safe to call this more than once."""
        forked = isinstance(self._refusal, ForkedError)
        self._refusal = self._refusal or ClientClosedError("the client is closed")
        if forked or self.left_behind:
            return
        self._wake()
        self._authenticator.stop()
        await self.watch.stop()
        channels, self._channels = list(self._channels.values()), {}
        for channel, _ in channels:
            await channel.close()
        await asyncio.gather(*self._closing)

    @property
    def left_behind(self) -> bool:
        """True if the client's event loop is closed, so that nothing is left to shut down."""
        return self._loop is not None and self._loop.is_closed()

    def on_fork(self) -> None:
        """Disable the client in a forked child, and leave its connections to the parent."""
        self._refusal = fork_error()
        self.watch.abandon()
        for channel, _ in self._channels.values():
            if isinstance(channel, Channel):
                channel.leave_to_parent()

    def check_open(self) -> None:
        """Raise ClientClosedError or ForkedError if the client is unusable. This is thread-safe."""
        if self._refusal is not None:
            raise type(self._refusal)(self._refusal.message)

    def check_usable(self) -> None:
        """Like ``check_open``, but also raise InvalidRequestError on another event loop."""
        if self._refusal is not None or asyncio.get_running_loop() is not self._loop:
            self.check_open()
            raise InvalidRequestError(
                "this client belongs to another event loop; create one client per loop (each "
                "asyncio.run call starts a new loop), or use the blocking client, which works in "
                "any loop"
            )

    # ---- connections

    def channel(self, address: str) -> grpc.aio.Channel:
        """Return the channel to an address, opening it on first use."""
        self.check_usable()
        channel, opened_ms = self._channels.get(address, (None, 0))
        due = self.now_ms() - opened_ms >= FAILING_MS_MAX
        if channel is not None and due and channel.get_state() is _FAILING:
            self._retire(channel)
            channel = None
        if channel is None:
            channel = self._open_channel(address, channel_options(self.config))
            self._channels[address] = channel, self.now_ms()
        return channel

    def _retire(self, channel: grpc.aio.Channel) -> None:
        """Close a channel that lost its connection, after a grace period for its calls to fail."""
        closing = asyncio.ensure_future(channel.close(_GRACE_S))
        self._closing.add(closing)
        closing.add_done_callback(self._closing.discard)

    def _open_own_channel(
        self, address: str, options: Sequence[tuple[str, int | str]]
    ) -> grpc.aio.Channel:
        authorize = partial(self._authenticator.authorize, address)
        return Channel(address, options, tls=self._credentials.context(), authorize=authorize)

    def open_stream(
        self,
        path: str,
        address: str,
        serializer: Callable[[Any], bytes] | None = None,
        deserializer: Callable[[bytes], Any] | None = None,
    ) -> Any:
        """Open a bidirectional stream. Without serializers, it carries raw bytes."""
        multicallable = self.channel(address).stream_stream(
            path, request_serializer=serializer, response_deserializer=deserializer
        )
        return with_callbacks(multicallable())

    # ---- calls

    async def call[Q: Message, R: Message](
        self,
        method: Method[Q, R],
        request: Q,
        *,
        address: str | None = None,
        timeout_ms: int | None = None,
        address_of: Callable[[], str] | None = None,
    ) -> R:
        """Make a unary call, and retry the failures that the error table marks as retriable.

        The call goes to ``address``, or to the result of ``address_of()`` before each attempt, or
        to any broker. ``timeout_ms`` (default.api.timeout.ms by default) includes all retries.
        """
        attempts, restores = self.attempts(timeout_ms), self.cluster.restores
        attempt_ms_max = self.config.request_timeout_ms
        if method.slow:
            attempt_ms_max = attempts.deadline_ms - self.now_ms()
        while True:
            self.check_usable()
            target = address or (address_of or self.addresses.current)()
            limit_ms = attempts.timeout_ms(self.now_ms(), attempt_ms_max)
            try:
                self._check_history(method, restores)
                return await self._call_once(method, request, target, limit_ms)
            except MillstreamError as error:
                self.check_usable()
                if error.retriable and not (method.needs_history and self.cluster.interrupted):
                    self.addresses.failed(target)
                delay_ms = attempts.delay_ms(error, self.now_ms(), idempotent=method.idempotent)
            await asyncio.sleep(delay_ms / 1000)

    async def _call_once[Q: Message, R: Message](
        self, method: Method[Q, R], request: Q, address: str, timeout_ms: int
    ) -> R:
        multicallable: Any = self.channel(address).unary_unary(
            method.path,
            request_serializer=method.request.SerializeToString,
            response_deserializer=method.response.FromString,
        )
        loop = asyncio.get_running_loop()
        overdue = loop.call_later(OVERDUE_MS / 1000, self.watch.response_overdue)
        until_fenced = asyncio.timeout(None)
        try:
            async with until_fenced:
                if method.idempotent:
                    self._calls[until_fenced] = address
                answer: R = await multicallable(request, timeout=timeout_ms / 1000)
        except grpc.RpcError as error:
            raise self.reachability.error(address, error) from None
        except TimeoutError:
            if not until_fenced.expired():
                raise
            raise UnavailableError(f"{address} was fenced before it responded") from None
        finally:
            overdue.cancel()
            self._calls.pop(until_fenced, None)
        self.reachability.answered(address)
        return answer

    def _check_history[Q: Message, R: Message](self, method: Method[Q, R], restores: int) -> None:
        """Keep a request that was prepared before a restore from reaching the restored cluster."""
        if not method.needs_history:
            return
        if self.cluster.restores != restores:
            raise UnknownSessionError("the cluster was restored from a backup or emptied")
        if self.cluster.interrupted:
            error = self._why_unreached()
            error.indeterminate = False
            raise error

    def _on_cluster_change(self, change: ClusterChange) -> None:
        """Stop waiting for fenced nodes, which may be frozen and never respond."""
        if change.restored or change.fenced_nodes:
            self._coordinators.clear()
        fenced = [node.address for node in change.fenced_nodes]
        for limit in [limit for limit, address in self._calls.items() if address in fenced]:
            del self._calls[limit]
            limit.reschedule(asyncio.get_running_loop().time())

    def attempts(self, timeout_ms: int | None) -> Attempts:
        """Return the retry limits of a new call. The default is default.api.timeout.ms."""
        limit_ms = self.config.default_api_timeout_ms if timeout_ms is None else timeout_ms
        return Attempts(
            deadline_ms=self.now_ms() + limit_ms,
            retries=self.config.retries,
            backoff=self.backoff(),
        )

    def backoff(self) -> Backoff:
        """Return a new backoff sequence with the configured delays."""
        config = self.config
        return client_backoff(config.retry_backoff_ms, config.retry_backoff_max_ms, self.random)

    async def coordinator(self, group_id: str, *, timeout_ms: int | None = None) -> NodeInfo:
        """Return the group's coordinator, which is cached after the first lookup."""
        found = self._coordinators.get(group_id)
        if found is None:
            answer = await self.call(
                methods.FIND_COORDINATOR,
                metadata.FindCoordinatorRequest(group_id=group_id),
                timeout_ms=timeout_ms,
            )
            found = self._coordinators[group_id] = node_from_proto(answer.node)
        return found

    def forget_coordinator(self, group_id: str) -> None:
        """Drop the cached coordinator: the next call looks it up again."""
        self._coordinators.pop(group_id, None)

    async def call_group[Q: Message, R: Message](
        self, group_id: str, method: Method[Q, R], request: Q, *, timeout_ms: int | None = None
    ) -> R:
        """Make a unary call to the group's coordinator, and look it up again if it has moved."""
        attempts, restores = self.attempts(timeout_ms), self.cluster.restores
        while True:
            self.check_usable()
            left_ms = attempts.timeout_ms(self.now_ms(), self.config.request_timeout_ms)
            try:
                node = await self.coordinator(group_id, timeout_ms=left_ms)
                self._check_history(method, restores)
                return await self._call_once(method, request, node.address, left_ms)
            except MillstreamError as error:
                self.check_usable()
                if error.retriable:
                    self.forget_coordinator(group_id)
                delay_ms = attempts.delay_ms(error, self.now_ms(), idempotent=method.idempotent)
            await asyncio.sleep(delay_ms / 1000)

    async def call_group_once[Q: Message, R: Message](
        self, group_id: str, method: Method[Q, R], request: Q, timeout_ms: int
    ) -> R:
        """Make one attempt of ``call_group``, for a caller whose retries need a new request."""
        try:
            node = await self.coordinator(group_id, timeout_ms=timeout_ms)
            return await self._call_once(method, request, node.address, timeout_ms)
        except MillstreamError as error:
            self.check_usable()
            if error.retriable and not isinstance(error, UnknownTopicError):
                self.forget_coordinator(group_id)
            raise

    # ---- metadata

    async def wait_until[T](self, condition: Callable[[], T | None], timeout_ms: int) -> T:
        """Wait until ``condition()`` is not None; it is checked after every metadata change.

        Raises TimedOutError (not indeterminate), UnauthenticatedError, or the reason why the client
        was closed.
        """
        deadline_ms = self.now_ms() + timeout_ms
        while True:
            self.check_usable()
            found = condition()
            if found is not None:
                return found
            left_ms = deadline_ms - self.now_ms()
            if is_denial(self.watch.error) or (left_ms <= 0 and self._lacks_token):
                raise self._why_unreached()
            if left_ms <= 0:
                text = self.reachability.explain("metadata did not arrive in time")
                if self.watch.error is not None:
                    text = f"{text}: {self.watch.error.message}"
                raise TimedOutError(text, indeterminate=False)
            future = asyncio.get_running_loop().create_future()
            self._waiting[future] = None
            try:
                await asyncio.wait((future,), timeout=left_ms / 1000)
            finally:
                self._waiting.pop(future, None)

    def use_topic(self, name: str) -> TopicInfo | None:
        """Start watching a topic. Returns the topic if it is already known, and otherwise None."""
        self.watch.use(name)
        return self.cluster.topics.get(name)

    def forget_topics(self, names: Iterable[str]) -> None:
        """Stop watching topics and drop their metadata, until the next ``use_topic``."""
        self.watch.filter.forget(names)
        self.cluster.forget_topics(names)

    async def topic(
        self, name: str, *, timeout_ms: int | None = None, create: bool = False
    ) -> TopicInfo:
        """Return a topic by name, and start watching it.

        With ``create``, a missing topic is created if the cluster allows auto-creation. Raises
        UnknownTopicError, InvalidTopicNameError, or TimedOutError if metadata does not arrive.
        """
        found = self.use_topic(name)
        if found is not None:
            return found
        limit_ms = self.config.default_api_timeout_ms if timeout_ms is None else timeout_ms
        deadline_ms = self.now_ms() + limit_ms
        lookup = TopicLookup(self.cluster, name)
        # A watch of all topics does not report which ones are missing.
        unlisted = self.watch.filter.all_topics
        if unlisted or await self.wait_until(lookup.known_or_missing, limit_ms) is lookup.MISSING:
            left_ms = max(1, deadline_ms - self.now_ms())
            try:
                await self.call(
                    DESCRIBE_TOPICS, lookup.describe_request(create=create), timeout_ms=left_ms
                )
            except UnknownTopicError:
                raise unknown_topic(name) from None
        return await self.wait_until(lookup.known, max(1, deadline_ms - self.now_ms()))

    def _wake(self) -> None:
        for future in self._waiting:
            if not future.done():
                future.set_result(None)
