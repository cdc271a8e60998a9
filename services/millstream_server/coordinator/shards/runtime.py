"""Runs a state machine on one shard: fences the log, replays it and serves requests (invariant 28,
shard ownership).

    TAKING     the fence batch of this epoch is being written
    LOADING    the log is being replayed to its end
    SERVING    requests change the state immediately; replies are sent when the records are stored
    CLOSED     the lease was lost, or the node is stopping

After a rejected write, an unreadable log or a bug, the shard returns to TAKING after a backoff. All
pending requests fail, and the state is loaded again from the log.
"""

import asyncio
from collections.abc import Callable, Mapping
from enum import Enum
from functools import partial
from itertools import count
from typing import Any

import structlog

from millstream.shared.backoff import Backoff
from millstream_metadata.image import ShardLease
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.coordinator.shards.batches import fence_batch
from millstream_server.coordinator.shards.config import ShardConfig, ShardKind
from millstream_server.coordinator.shards.log_interfaces import LogUnavailable, ShardLog
from millstream_server.coordinator.shards.outbox import ShardOutbox
from millstream_server.coordinator.shards.replay import ShardReplay
from millstream_server.coordinator.shards.state_machine import (
    Handler,
    Moment,
    ShardResult,
    StateMachine,
)
from millstream_server.coordinator.shards.writer import ShardWriter, WriteRejected
from millstream_server.runtime.system.interfaces import Clock

_log = structlog.get_logger()
Done = Callable[[Any, ServiceError | None], None]

# Timers do not fire while the node has no session with the controller. They are retried this often.
_OUT_OF_SESSION_MS = 1_000
# After serving for this long, a failure has a new cause, and retries start with a short pause.
_HEALTHY_MS = 10_000


class ShardPhase(Enum):
    """The phases of a shard, which the module's docstring describes."""

    TAKING = "taking"
    LOADING = "loading"
    SERVING = "serving"
    CLOSED = "closed"


class ShardRuntime[Machine: StateMachine[Any]]:
    """Runs one shard that is leased to this node. ``core`` is its state machine."""

    def __init__(
        self,
        kind: ShardKind,
        lease: ShardLease,
        node_id: int,
        log: ShardLog,
        *,
        config: ShardConfig,
        clock: Clock,
        new_state: Callable[[], Machine],
        in_session: Callable[[], bool],
    ) -> None:
        """Start to load the shard immediately."""
        self.lease = lease
        self.phase = ShardPhase.TAKING
        self.core = new_state()
        # Requests that wait for a later result, by ticket.
        self._held: dict[int, Done] = {}
        self._tickets = count()
        self._kind = kind
        self._node_id = node_id
        self._partition = log
        self._config = config
        self._clock = clock
        self._new_state = new_state
        self._in_session = in_session
        self._loop = asyncio.get_running_loop()
        self._writer = ShardWriter(kind, log, config, lease.shard)
        self._outbox = ShardOutbox(kind.codec, lease, self._writer, 0, config, clock)
        self._timer: asyncio.TimerHandle | None = None
        self._timer_ms = 0
        self._draining = False
        self._bug: asyncio.Future[Exception] = self._loop.create_future()
        self._task = self._loop.create_task(self._run(), name=f"shard-{lease.shard}")

    @property
    def is_draining(self) -> bool:
        """True after ``drain``. The state then no longer changes, and the shard's next owner
        handles any later changes in the cluster."""
        return self._draining

    # Requests

    def submit[T](
        self, handler: Handler[Machine, T], done: Done, *, essential: bool = False
    ) -> None:
        """Run a handler now, and call ``done(reply, error)`` when all records so far are stored.

        If the shard is released first, ``done`` receives an error. An ``essential`` request is
        accepted even if the limit on pending bytes is reached.
        """
        try:
            self._check_serving(essential=essential)
        except ServiceError as error:
            done(None, error)
            return
        self._handle(handler, done)

    def _handle[T](self, handler: Handler[Machine, T], done: Done) -> None:
        try:
            result = handler(self.core, self._now())
        except ServiceError as error:
            # The error may depend on earlier records, so it waits for them like a reply.
            self._outbox.put(ShardResult(None), partial(_reject, error.with_traceback(None), done))
            self._arm()
            return
        except Exception as bug:  # noqa: BLE001 - the state cannot be trusted any more
            done(None, ServiceError(Reason.INTERNAL, f"{type(bug).__name__}: {bug}"))
            self._fail(bug)
            return
        self._outbox.put(result, partial(self._finish, result, done))
        self._arm()

    async def call[T](self, handler: Handler[Machine, T], *, essential: bool = False) -> T:
        """Run a handler and wait until its records are stored. Raises ServiceError."""
        future: asyncio.Future[T] = self._loop.create_future()
        self.submit(handler, partial(_settle, future), essential=essential)
        return await future

    async def hold(self, handler_for: Callable[[int], Handler[Machine, Any]]) -> Any:
        """Run the handler for a new ticket. If its reply is None, wait until a later result that
        answers this ticket is stored. Raises ServiceError."""
        future: asyncio.Future[Any] = self._loop.create_future()
        ticket = next(self._tickets)
        self._held[ticket] = partial(_settle, future)

        def done(reply: Any, error: ServiceError | None) -> None:
            if reply is not None or error is not None:
                _settle(future, reply, error)

        try:
            self.submit(handler_for(ticket), done)
            return await future
        finally:
            del self._held[ticket]

    def change(self, handler: Handler[Machine, None]) -> None:
        """Notify the state machine of a change in the cluster, if the shard is being served.

        A shard that is loading sees the change in ``StateMachine.loaded``. The notification is
        never retried, so it skips the checks that apply to requests. If this node has lost the
        shard, the log rejects the resulting records.
        """
        if self.phase is ShardPhase.SERVING and not self._draining:
            self._handle(handler, lambda _, __: None)

    async def drain(self) -> None:
        """Reject new requests, and wait until all accepted requests are stored or have failed."""
        self._draining = True
        if self.phase is ShardPhase.SERVING:
            await self._outbox.flushed()
        self._disconnect_clients()

    async def close(self) -> None:
        """Release the shard, and fail all pending requests."""
        self._drop(ShardPhase.CLOSED)
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)

    def _check_serving(self, *, essential: bool) -> None:
        if self.phase is ShardPhase.CLOSED or self._draining:
            raise ServiceError(
                Reason.NOT_COORDINATOR, f"this node released shard {self.lease.shard}"
            )
        if self.phase is not ShardPhase.SERVING:
            raise ServiceError(
                Reason.COORDINATOR_LOADING, f"shard {self.lease.shard} is being loaded"
            )
        if not self._in_session():
            raise ServiceError(
                Reason.NOT_COORDINATOR, "this coordinator has no session with the controller"
            )
        if not essential and self._outbox.waiting_bytes >= self._config.pending_bytes_max:
            raise ServiceError(
                Reason.THROTTLED, f"shard {self.lease.shard} has too many pending writes"
            )

    # Hooks for a subclass that keeps connections to clients

    def _on_stored(self, result: ShardResult[Any, Any]) -> None:
        """Called after a result was stored and its reply was sent."""

    def _on_timers_fired(self) -> None:
        """Called after the state machine has run its timers."""

    def _on_stopped_serving(self) -> None:
        """Called when the shard is drained, released or loaded again."""

    def _log_fields(self) -> Mapping[str, object]:
        """Return additional fields for the log line that reports a loaded shard."""
        return {}

    # Loading and failing

    async def _run(self) -> None:
        backoff = Backoff(self._config.log_retry_ms, self._config.log_retry_ms_max)
        while True:
            started_ms = self._clock.monotonic_ms()
            try:
                await self._load_and_serve()
            except (LogUnavailable, WriteRejected) as error:
                _log.info(
                    self._kind.events.unavailable,
                    shard=self.lease.shard,
                    reason=str(error),
                )
            except Exception:  # noqa: BLE001 - the state can be reloaded from the log
                _log.exception(self._kind.events.failed, shard=self.lease.shard)
            self._drop(ShardPhase.TAKING)
            if self._clock.monotonic_ms() - started_ms > _HEALTHY_MS:
                backoff.reset()
            await asyncio.sleep(backoff.next_s())

    async def _load_and_serve(self) -> None:
        """Fence, load and serve the shard until a failure, and raise that failure."""
        self._bug = self._loop.create_future()
        self._writer = ShardWriter(self._kind, self._partition, self._config, self.lease.shard)
        writing = self._loop.create_task(self._writer.run())
        try:
            started_ms = self._clock.monotonic_ms()
            await self._append_fence(writing)
            self.phase = ShardPhase.LOADING
            self.core = self._new_state()
            replay = ShardReplay(
                self._kind, self.lease, self._partition, self.core.apply, self._config
            )
            await replay.run()
            self._serve(replay.sequence, started_ms)
            await self._until_failure(writing)
        finally:
            writing.cancel()
            await asyncio.gather(writing, return_exceptions=True)

    async def _append_fence(self, writing: asyncio.Task[None]) -> None:
        stored = asyncio.Event()
        self._writer.append(
            fence_batch(
                self.lease.producer_id,
                self.lease.shard_epoch,
                self._node_id,
                self._clock.wall_ms(),
            ),
            stored.set,
        )
        waiting = self._loop.create_task(stored.wait())
        try:
            await asyncio.wait((waiting, writing), return_when=asyncio.FIRST_COMPLETED)
        finally:
            waiting.cancel()
        if not stored.is_set():
            writing.result()

    def _serve(self, sequence: int, started_ms: int) -> None:
        self._outbox = ShardOutbox(
            self._kind.codec, self.lease, self._writer, sequence, self._config, self._clock
        )
        self.phase = ShardPhase.SERVING
        _log.info(
            self._kind.events.loaded,
            shard=self.lease.shard,
            shard_epoch=self.lease.shard_epoch,
            **self._log_fields(),
            duration_ms=self._clock.monotonic_ms() - started_ms,
        )
        result = self.core.loaded(self._now())
        self._outbox.put(result, partial(self._finish, result, lambda _, __: None))
        self._arm()

    async def _until_failure(self, writing: asyncio.Task[None]) -> None:
        await asyncio.wait((writing, self._bug), return_when=asyncio.FIRST_COMPLETED)
        if writing.done():
            writing.result()
        # The outcome of all batches in flight must be known before this epoch writes anything else.
        self._drop(ShardPhase.TAKING)
        deciding = self._loop.create_task(self._writer.flushed())
        try:
            await asyncio.wait((writing, deciding), return_when=asyncio.FIRST_COMPLETED)
        finally:
            deciding.cancel()
        raise self._bug.result()

    def _fail(self, bug: Exception) -> None:
        """Stop serving, so that the state is loaded again."""
        if not self._bug.done():
            self._bug.set_result(bug)
        self.phase = ShardPhase.TAKING

    def _drop(self, phase: ShardPhase) -> None:
        if self.phase is not ShardPhase.CLOSED:
            self.phase = phase
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._outbox.close()
        self._disconnect_clients()

    def _disconnect_clients(self) -> None:
        self._on_stopped_serving()
        for done in self._held.values():
            done(None, ServiceError(Reason.UNAVAILABLE, "the coordinator released the shard"))

    # Results and timers

    def _now(self) -> Moment:
        return Moment(self._clock.monotonic_ms(), self._clock.timeline())

    def _finish(
        self, result: ShardResult[Any, Any], done: Done, error: ServiceError | None
    ) -> None:
        if error is not None:
            done(None, error)
            return
        done(result.reply, None)
        self._on_stored(result)
        for ticket, reply in result.answers:
            if (held := self._held.get(ticket)) is not None:
                held(reply, reply if isinstance(reply, ServiceError) else None)

    def _arm(self) -> None:
        due_ms = self.core.next_timer_ms()
        if due_ms is None or (self._timer is not None and self._timer_ms <= due_ms):
            return
        self._arm_at(due_ms)

    def _arm_at(self, due_ms: int) -> None:
        if self._timer is not None:
            self._timer.cancel()
        delay_ms = max(1, due_ms - self._clock.monotonic_ms())
        self._timer_ms = due_ms
        self._timer = self._loop.call_later(delay_ms / 1000, self._fire)

    def _fire(self) -> None:
        self._timer = None
        if self.phase is not ShardPhase.SERVING or self._draining:
            return
        if not self._in_session():
            self._arm_at(self._clock.monotonic_ms() + _OUT_OF_SESSION_MS)
            return
        try:
            for result in self.core.fire(self._now()):
                self._outbox.put(result, partial(self._finish, result, lambda _, __: None))
            self._on_timers_fired()
        except Exception as bug:  # noqa: BLE001 - the state cannot be trusted any more
            self._fail(bug)
            return
        self._arm()


def _reject(error: ServiceError, done: Done, write_error: ServiceError | None) -> None:
    done(None, write_error or error)


def _settle[T](future: asyncio.Future[T], reply: T, error: ServiceError | None) -> None:
    if future.done():
        return
    if error is not None:
        future.set_exception(error)
    else:
        future.set_result(reply)
