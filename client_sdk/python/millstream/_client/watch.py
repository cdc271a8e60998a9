"""Keeps a client's metadata current through ``WatchCluster`` streams.

A watch is silent while nothing changes, so a client cannot distinguish a frozen broker from a quiet
cluster until its keepalive expires. A *standby* watch on a second broker closes that gap: it
reports the failover as soon as it happens. Consumers always keep one, because their fetch streams
may be silent too. Other clients open one while a response is overdue.
"""

import asyncio
import contextlib
from collections.abc import Callable
from typing import Any

import grpc
import grpc.aio

from millstream._client import methods
from millstream._client.clock import Clock
from millstream._client.cluster import ClusterCache, ClusterChange
from millstream._client.config import ClientConfig
from millstream._client.connection import AddressBook, TopicFilter
from millstream._client.outage import Outage
from millstream._client.reachability import Reachability
from millstream._client.retry import Random, client_backoff, is_denial
from millstream._errors import MillstreamError, PermissionDeniedError, ThrottledError, TimedOutError
from millstream._loggers import get_logger
from millstream.v1 import metadata_service_pb2 as metadata

_log = get_logger("millstream.offsets")
#: A response is overdue after this time, which is less than a node's default session timeout.
OVERDUE_MS = 2_000
# How long the standby watch stays open after a response was last overdue.
_STANDBY_S = 30.0
# Shortest and longest delay before a failed standby watch is reopened.
_STANDBY_BACKOFF_MS = (250, 30_000)


class _Slot:
    """One of the two watches."""

    def __init__(self) -> None:
        self.task: asyncio.Task[None] | None = None
        self.address: str | None = None
        # True from the first message of a stream until that stream closes.
        self.live = False
        # Set to close the current stream and open another one.
        self.reopen = asyncio.Event()


class MetadataWatch:
    """Feeds a ``ClusterCache``, and calls ``on_change`` after each message and rejection."""

    def __init__(
        self,
        config: ClientConfig,
        cluster: ClusterCache,
        addresses: AddressBook,
        reachability: Reachability,
        *,
        clock: Clock,
        random: Random,
        channel: Callable[[str], grpc.aio.Channel],
        on_change: Callable[[], None],
    ) -> None:
        self._config = config
        self._cluster = cluster
        self._addresses = addresses
        self._reachability = reachability
        self._clock = clock
        self._random = random
        self._channel = channel
        self._notify = on_change
        self.filter = TopicFilter()
        # Why the primary watch last failed; None while it works.
        self.error: MillstreamError | None = None
        # Receives the error when a broker has rejected credentials that cannot be replaced.
        self.on_rejected: Callable[[MillstreamError], None] = lambda _: None
        self._outage = Outage()
        self._primary = _Slot()
        self._standby = _Slot()
        self._standby_always = False
        self._standby_timer: asyncio.TimerHandle | None = None
        self._running = False
        cluster.subscribe(self._on_change)

    def start(self, *, standby: bool) -> None:
        """Open the primary watch, and with ``standby`` a permanent second one."""
        self._running = True
        self._primary.task = asyncio.create_task(self._keep_primary(), name="millstream-watch")
        self._standby_always = standby
        if standby:
            self._start_standby()

    def abandon(self) -> None:
        """Open no more streams. Does not use the event loop, so a forked child may call it."""
        self._running = False

    async def stop(self) -> None:
        """Stop both watches."""
        self._running = False
        if self._standby_timer is not None:
            self._standby_timer.cancel()
        tasks = [slot.task for slot in (self._primary, self._standby) if slot.task is not None]
        for task in tasks:
            task.cancel()
        for task in tasks:
            with contextlib.suppress(asyncio.CancelledError):
                await task

    def use(self, topic: str) -> None:
        """Watch a topic from now on."""
        if self.filter.use(topic):
            self._primary.reopen.set()
            self._standby.reopen.set()

    def response_overdue(self) -> None:
        """Keep a standby watch open for a while, because the watched broker may be frozen."""
        if self._standby_always or not self._running:
            return
        if self._standby_timer is None:
            self._start_standby()
        else:
            self._standby_timer.cancel()
        self._standby_timer = asyncio.get_running_loop().call_later(_STANDBY_S, self._end_standby)

    def _start_standby(self) -> None:
        self._standby.task = asyncio.create_task(self._keep_standby(), name="millstream-standby")

    def _end_standby(self) -> None:
        self._standby_timer = None
        if self._standby.task is not None:
            self._standby.task.cancel()

    def _on_change(self, change: ClusterChange) -> None:
        if change.restored:
            _log.warning(
                "the cluster was restored from a backup or emptied; records and committed "
                "offsets that the backup does not contain are lost"
            )
        if change.nodes_changed and self._standby.address is None:
            self._standby.reopen.set()
        if change.fenced_nodes and self._cluster.brokers():
            self._addresses.prefer_known()
            fenced = [node.address for node in change.fenced_nodes]
            for slot in (self._primary, self._standby):
                if slot.address in fenced:
                    slot.reopen.set()

    async def _keep_primary(self) -> None:
        """Keep a watch open on the current address, and move to the next one after a failure."""
        config, addresses = self._config, self._addresses
        backoff = client_backoff(config.retry_backoff_ms, config.retry_backoff_max_ms, self._random)

        def answered() -> None:
            backoff.reset()
            addresses.answered()
            self._outage.record_success(self._clock.monotonic_ms())
            self.error = None

        while self._running:
            address = addresses.current()
            if address == self._standby.address:
                self._standby.reopen.set()
            try:
                await self._read(self._primary, address, answered, addresses.all_failed)
                continue
            except (grpc.RpcError, MillstreamError) as error:
                self.error = self._reachability.error(address, error)
            addresses.failed(address)
            if is_denial(self.error):
                self.on_rejected(self.error)
                self._notify()
            elif addresses.all_failed and not isinstance(self.error, PermissionDeniedError):
                now_ms = self._clock.monotonic_ms()
                self._outage.record_failure(f"{address}: {self.error.message}", now_ms)
            # A broker that rejects the watch because it has too many must not block the client's
            # other work.
            throttled = isinstance(self.error, ThrottledError)
            self._cluster.interrupted = not (throttled or self._standby.live)
            await asyncio.sleep(backoff.next_whole_ms() / 1000)

    async def _keep_standby(self) -> None:
        """Keep a watch open on a second broker, if there is one.

        Only the primary watch reports failures.
        """
        slot, backoff = self._standby, client_backoff(*_STANDBY_BACKOFF_MS, self._random)
        while self._running:
            brokers = sorted(node.address for node in self._cluster.brokers())
            others = [address for address in brokers if address != self._primary.address]
            if len(brokers) < 2 or not others:
                slot.address = None
                slot.reopen.clear()
                await slot.reopen.wait()
                continue
            address = others[int(self._random.uniform(0, len(others))) % len(others)]
            try:
                await self._read(slot, address, backoff.reset, out_of_touch=False)
            except grpc.RpcError, MillstreamError:
                await asyncio.sleep(backoff.next_whole_ms() / 1000)

    async def _read(
        self, slot: _Slot, address: str, answered: Callable[[], None], out_of_touch: bool
    ) -> None:
        """Read one stream until it must be reopened. Raises an error if it breaks."""
        cluster = self._cluster
        slot.address = address
        slot.reopen.clear()
        restores = cluster.restores
        call = self._open(address, out_of_touch)
        reopen = asyncio.ensure_future(slot.reopen.wait())
        overdue = asyncio.get_running_loop().call_later(OVERDUE_MS / 1000, self.response_overdue)
        reading: asyncio.Future[Any] | None = None
        try:
            while True:
                reading = asyncio.ensure_future(call.read())
                # Retrieve the error even if no task awaits this read, or asyncio logs it.
                reading.add_done_callback(lambda task: task.cancelled() or task.exception())
                limit_s = None if slot.live else self._config.request_timeout_ms / 1000
                done, _ = await asyncio.wait(
                    (reading, reopen), timeout=limit_s, return_when=asyncio.FIRST_COMPLETED
                )
                if reading not in done:
                    if reopen in done:
                        return
                    raise TimedOutError(f"{address} did not respond to a metadata watch request")
                message = reading.result()
                if message is grpc.aio.EOF:
                    raise TimedOutError(f"{address} closed the metadata watch")
                if cluster.restores != restores:
                    return  # the other watch has reported a restore since this one was opened
                overdue.cancel()
                slot.live = True
                answered()
                self._reachability.answered(address)
                cluster.apply(message)
                restores = cluster.restores
                self._notify()
        finally:
            slot.live = False
            overdue.cancel()
            reopen.cancel()
            if reading is not None:
                reading.cancel()
            call.cancel()

    def _open(self, address: str, out_of_touch: bool) -> Any:
        multicallable: Any = self._channel(address).unary_stream(
            methods.WATCH_CLUSTER.path,
            request_serializer=metadata.WatchClusterRequest.SerializeToString,
            response_deserializer=metadata.WatchClusterResponse.FromString,
        )
        return multicallable(
            metadata.WatchClusterRequest(
                topics=self.filter.names,
                all_topics=self.filter.all_topics,
                accept_out_of_touch=out_of_touch,
                history=self._cluster.history,
            )
        )
