"""Carries out the effects of a consumer's core on an event loop, and reports events to it."""

import asyncio
from collections.abc import Callable
from typing import Any

from millstream._client import methods
from millstream._client.async_client import AsyncClient
from millstream._client.cluster import ClusterChange, NodeInfo
from millstream._client.retry import is_denial
from millstream._consumer.core import ConsumerCore
from millstream._consumer.effects import (
    CloseFetch,
    CloseGroup,
    Effect,
    LookUpCoordinator,
    OpenFetch,
    OpenGroup,
    SendFetch,
    SendGroup,
    UnaryCall,
    UseTopic,
)
from millstream._consumer.stream import ConsumerStream
from millstream._errors import MillstreamError, UnavailableError
from millstream._fetch.response import FetchedEntry, parse_response
from millstream.v1 import broker_service_pb2, group_coordinator_service_pb2


class ConsumerDriver:
    """Does the network I/O of one consumer. It calls ``on_update`` to wake waiting calls."""

    def __init__(
        self, core: ConsumerCore, client: AsyncClient, on_update: Callable[[], None]
    ) -> None:
        self._core = core
        self._client = client
        self._on_update = on_update
        self._fetches: dict[int, ConsumerStream] = {}
        self._groups: dict[int, ConsumerStream] = {}
        self._ended: set[ConsumerStream] = set()
        self._coordinator: NodeInfo | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._timer: asyncio.TimerHandle | None = None
        self._running = False

    def start(self) -> None:
        """Start, and carry out the core's pending effects."""
        self._running = True
        self._client.watch.on_rejected = self._on_rejected
        self._core.mark_changed()
        self.pump()

    async def stop(self) -> None:
        """Close all streams and stop all tasks. The core receives no more events."""
        self._running = False
        if self._timer is not None:
            self._timer.cancel()
        streams = [*self._fetches.values(), *self._groups.values(), *self._ended]
        for stream in streams:
            stream.cancel()
        for task in self._tasks:
            task.cancel()
        for stream in streams:
            await stream.closed()
        if self._tasks:
            await asyncio.wait(tuple(self._tasks))

    def pump(self) -> None:
        """Carry out the core's effects, wake waiting calls, set the timer."""
        if not self._running:
            return
        core = self._core
        changed = core.changed
        for effect in core.take_effects(self._client.now_ms()):
            self._perform(effect)
        if changed:
            self._set_timer()
        self._on_update()

    def cluster_changed(self, change: ClusterChange) -> None:
        """Disconnect from a fenced coordinator, whose stream would stay open if it is frozen."""
        coordinator = self._coordinator
        if coordinator and any(node.node_id == coordinator.node_id for node in change.fenced_nodes):
            for stream_id in list(self._groups):
                self._end(self._groups.pop(stream_id), flush=False)
                error = UnavailableError(f"the coordinator at {coordinator.address} was fenced")
                self._core.group.broken(stream_id, error, self._client.now_ms())

    def _on_rejected(self, error: MillstreamError) -> None:
        self._core.denials.report(error, self._client.now_ms())
        self._on_update()

    def _set_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        due_ms = self._core.next_tick_ms()
        if due_ms is not None:
            delay_s = max(0, due_ms - self._client.now_ms()) / 1000
            self._timer = asyncio.get_running_loop().call_later(delay_s, self._tick)

    def _tick(self) -> None:
        self._core.tick(self._client.now_ms())
        self.pump()

    def _perform(self, effect: Effect) -> None:
        match effect:
            case SendFetch(stream_id, request):
                self._fetches[stream_id].send(request)
            case SendGroup(stream_id, message):
                if stream_id in self._groups:
                    self._groups[stream_id].send(message)
            case OpenFetch(stream_id, address):
                self._open_fetch(stream_id, address)
            case OpenGroup(stream_id):
                self._open_group(stream_id)
            case CloseFetch(stream_id):
                self._end(self._fetches.pop(stream_id, None), flush=False)
            case CloseGroup(stream_id):
                self._end(self._groups.pop(stream_id, None), flush=True)
            case LookUpCoordinator(timeout_ms):
                self._spawn(self._look_up_coordinator(timeout_ms))
            case UnaryCall():
                self._spawn(self._call(effect))
            case UseTopic(topic):
                self._client.use_topic(topic)

    def _spawn(self, coroutine: Any) -> None:
        task: asyncio.Task[None] = asyncio.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def _end(self, stream: ConsumerStream | None, *, flush: bool) -> None:
        if stream is not None:
            stream.close(flush=flush)
            self._ended = {task for task in self._ended if not task.done}
            self._ended.add(stream)

    async def _call(self, call: UnaryCall) -> None:
        client, method, request = self._client, call.method, call.request
        answer, error = None, None
        try:
            if call.to_group:
                group_id = self._core.config.group_id
                answer = await client.call_group(
                    group_id, method, request, timeout_ms=call.timeout_ms
                )
            else:
                answer = await client.call(method, request, timeout_ms=call.timeout_ms)
        except MillstreamError as failure:
            error = failure
        call.answered(answer, error, client.now_ms())
        self._core.mark_changed()
        self.pump()

    async def _look_up_coordinator(self, timeout_ms: int) -> None:
        client, group = self._client, self._core.group
        group_id = self._core.config.group_id
        client.forget_coordinator(group_id)
        try:
            self._coordinator = await client.coordinator(group_id, timeout_ms=timeout_ms)
            self._check_coordinator(self._coordinator)
        except MillstreamError as error:
            group.not_found(error, client.now_ms())
        else:
            group.found(client.now_ms())
        self._core.mark_changed()
        self.pump()

    def _check_coordinator(self, found: NodeInfo) -> None:
        """Raise UnavailableError if the member should not join at this coordinator yet."""
        cluster = self._client.cluster
        if cluster.interrupted:
            # The member would commit its positions, which are invalid if the cluster was restored.
            raise UnavailableError("the metadata watch is not open")
        known = cluster.nodes.get(found.node_id)
        if known is not None and known.fenced and known.epoch >= found.epoch:
            raise UnavailableError(f"the coordinator at {found.address} is fenced")

    def _open_fetch(self, stream_id: int, address: str) -> None:
        core, client = self._core, self._client

        def received(message: list[FetchedEntry]) -> None:
            core.fetched(stream_id, message, client.now_ms())
            if core.has_effects:
                self.pump()
            else:
                self._on_update()

        def broken(error: MillstreamError) -> None:
            if is_denial(error):
                core.denials.report(error, client.now_ms())
            self._fetches.pop(stream_id, None)
            core.fetch_broken(stream_id, client.now_ms())
            self.pump()

        self._fetches[stream_id] = ConsumerStream(
            client.reachability,
            address,
            lambda: client.open_stream(
                methods.FETCH_PATH,
                address,
                broker_service_pb2.FetchRequest.SerializeToString,
                parse_response,
            ),
            received,
            broken,
        )

    def _open_group(self, stream_id: int) -> None:
        core, client, coordinator = self._core, self._client, self._coordinator
        assert coordinator is not None

        def received(message: group_coordinator_service_pb2.SessionResponse) -> None:
            core.group.received(stream_id, message, client.now_ms())
            core.mark_changed()
            self.pump()

        def broken(error: MillstreamError) -> None:
            self._groups.pop(stream_id, None)
            core.group.broken(stream_id, error, client.now_ms())
            core.mark_changed()
            self.pump()

        self._groups[stream_id] = ConsumerStream(
            client.reachability,
            coordinator.address,
            lambda: client.open_stream(
                methods.SESSION_PATH,
                coordinator.address,
                group_coordinator_service_pb2.SessionRequest.SerializeToString,
                group_coordinator_service_pb2.SessionResponse.FromString,
            ),
            received,
            broken,
        )
