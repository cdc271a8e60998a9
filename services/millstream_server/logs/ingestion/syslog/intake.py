"""Stores the messages of syslog senders as one user, with that user's ACLs and quotas.

Syslog has no acknowledgements, so the broker does the retries that other senders do themselves. A
retry after an indeterminate error can duplicate a batch.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import tzinfo
from itertools import compress, groupby
from operator import attrgetter

from millstream.shared.backoff import Backoff
from millstream.transport.tracebacks import without_tracebacks
from millstream_metadata.topics.topic_config import TimestampBounds
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.ingestion.syslog.messages import SyslogRecord, convert_all
from millstream_server.logs.ingestion.syslog.reports import SyslogReports
from millstream_server.logs.ingestion.syslog.traces import (
    RECORD_OVERHEAD_BYTES,
    TraceJoiner,
    size_of,
)
from millstream_server.logs.ingestion.writer import LineSource, LineStore
from millstream_server.runtime.rpc.access import Operation
from millstream_server.runtime.rpc.account import WRITING, Account
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.transport.client_tasks import time_is_up, yield_time_slice
from millstream_server.security.serving.guard import Guard

#: Messages, and the wall time at which each has arrived, in milliseconds.
ReceivedMessages = tuple[Sequence[bytes], Sequence[int]]
#: Removes and returns the next messages of a sender, or none if there are none now. It takes the
#: largest number of messages, and a size that only the last of them may exceed.
Take = Callable[[int, int], ReceivedMessages]

# A batch fits into one portion of the writer, so that a retry repeats no successful write.
_BATCH_BYTES = 256 * 1024
#: The most that a sender holds while it waits for the rest of a stack trace.
HELD_BYTES_MAX = 128 * 1024
# The event loop cannot interrupt the conversion of this many messages.
_STEP_MESSAGES = 128
_STEP_BYTES = 32 * 1024
_FIRST_RETRY_MS = 50
_RETRY_MS_MAX = 1_000
_value_of = attrgetter("value")


class SyslogIntake:
    """Shared by all syslog ports of a broker."""

    def __init__(
        self,
        store: LineStore,
        guard: Guard,
        reports: SyslogReports,
        topic: str,
        user: str,
        zone: tzinfo | None,
    ) -> None:
        self.reports = reports
        self.now_ms = store.clock.wall_ms
        self.disconnected = guard.accounts.disconnected
        self._store = store
        self._guard = guard
        self._topic = topic
        self._user = user
        self._zone = zone
        self._batch_bytes = min(_BATCH_BYTES, store.request_bytes_max // 4)
        self._applies_quotas = True
        self._throttled: set[asyncio.Event] = set()

    def caller_at(self, peer: str) -> Caller:
        """Return the caller for the sender with this address."""
        caller = Caller(self._user, peer)
        return caller._replace(
            access=self._guard.authorizer.access_of(caller, "Syslog", Operation.WRITE),
            account=self._guard.accounts.of(caller),
        )

    def lift_quotas(self) -> None:
        """Stop delaying messages, which would be lost because the node is stopping."""
        self._applies_quotas = False
        for resumed in self._throttled:
            resumed.set()

    def new_joiner(self) -> TraceJoiner:
        """Return the joiner for a new sender. Its records count towards the next batch."""
        return TraceJoiner(min(HELD_BYTES_MAX, self._batch_bytes // 2))

    async def store_batch(
        self, caller: Caller, take: Take, joiner: TraceJoiner, *, is_quiet: bool
    ) -> bool:
        """Store the next messages of a sender, or return False if there are none. The joiner keeps
        the last ones, until the sender ``is_quiet`` and has no others. If the call is cancelled,
        it reports all remaining messages as dropped."""
        batch: list[SyslogRecord] = []
        try:
            has_taken = await self._fill(batch, take, joiner)
            if is_quiet and not has_taken:
                batch += joiner.flush()
            if batch:
                await self._wait_for_quotas(caller.account)
                caller.account.charge_write(sum(map(len, map(_value_of, batch))))
                await self._write_with_retries(caller, batch, size_of(batch))
            return has_taken or bool(batch)
        except asyncio.CancelledError:
            count = len(batch) + len(joiner.flush())
            while texts := take(_STEP_MESSAGES, _STEP_BYTES)[0]:
                count += sum(map(bool, texts))
            reason = "the node stopped before it could store them"
            self.reports.note_drop("shutdown", caller.host, count, reason)
            raise

    async def _fill(self, batch: list[SyslogRecord], take: Take, joiner: TraceJoiner) -> bool:
        """Fill a batch. Returns False if there was no message to take, not even an empty one."""
        held_bytes = joiner.held_bytes
        size = held_bytes
        while size < self._batch_bytes:
            # Half of the free space is for the overhead, and half for the texts.
            half_bytes = (self._batch_bytes - size + 1) // 2
            count_max = min(_STEP_MESSAGES, 1 + half_bytes // RECORD_OVERHEAD_BYTES)
            texts, arrivals_ms = take(count_max, min(_STEP_BYTES, half_bytes))
            if not texts:
                break
            present = list(filter(None, texts))
            records = convert_all(present, list(compress(arrivals_ms, texts)), self._zone)
            batch += joiner.feed(records, arrivals_ms[-1])
            size += len(texts) * RECORD_OVERHEAD_BYTES + sum(map(len, map(_value_of, records)))
            if time_is_up():
                await yield_time_slice()
        return size > held_bytes

    async def _wait_for_quotas(self, account: Account) -> None:
        while self._applies_quotas and account.limited:
            resumed = asyncio.Event()
            if not account.hold(WRITING, resumed.set):
                return
            self._throttled.add(resumed)
            try:
                await resumed.wait()
            finally:
                self._throttled.discard(resumed)
                account.forget(resumed.set)

    async def _write_with_retries(
        self, caller: Caller, batch: list[SyslogRecord], size: int
    ) -> None:
        backoff = Backoff(_FIRST_RETRY_MS, _RETRY_MS_MAX)
        while True:
            try:
                await self._write(caller, batch, size)
                return
            except ServiceError as error:
                if without_tracebacks(error).reason is not Reason.UNAVAILABLE:
                    self.reports.note_drop("rejected", caller.host, len(batch), error.message)
                    return
                if backoff.is_at_limit:
                    self.reports.note_delay(error.message)
            await asyncio.sleep(backoff.next_s())

    async def _write(self, caller: Caller, batch: list[SyslogRecord], size: int) -> None:
        host = caller.host.encode()
        count = 0
        with self._store.writer(caller, size) as writer:
            for names_host, group in groupby(batch, attrgetter("names_host")):
                source = LineSource.of(self._topic, host, {} if names_host else {"host": host})
                target = await writer.target(source)
                if isinstance(target, ServiceError):
                    raise target
                values, times, _ = zip(*group, strict=True)
                bounds = target.settings.timestamp_bounds
                if bounds is not None:
                    times = _within(bounds, times, self.now_ms())
                count += await writer.add_or_split(target, values, times)
            await writer.finish()
        self.reports.stored.inc(count - writer.rejected)
        error = writer.first_error
        if error is not None:
            self.reports.note_drop("rejected", caller.host, writer.rejected, error.message)


async def stays_quiet(arrived: asyncio.Event, joiner: TraceJoiner) -> bool:
    """Wait for a sender's next input. Returns True if the held records have waited long enough."""
    with suppress(TimeoutError):
        async with asyncio.timeout(joiner.quiet_s if joiner.held_bytes else None):
            await arrived.wait()
    return not arrived.is_set()


def _within(bounds: TimestampBounds, times_ms: tuple[int, ...], now_ms: int) -> tuple[int, ...]:
    """Replace the times that a topic would reject by the current time."""
    if not (bounds.violation(min(times_ms), now_ms) or bounds.violation(max(times_ms), now_ms)):
        return times_ms
    return tuple(now_ms if bounds.violation(time_ms, now_ms) else time_ms for time_ms in times_ms)
