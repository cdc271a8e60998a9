"""The part of ``process`` that runs on the consumer's event loop.

A runner takes records from the session, and calls the handler. It reports only the failures,
because asking for the next record declares the last one processed, as in any loop over a consumer.
The session carries out the decisions of the ``RecordProcessor``.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol

from millstream._client.async_client import AsyncClient, OpenChannel
from millstream._consumer.core import ConsumerCore
from millstream._consumer.process_arguments import ProcessArguments
from millstream._consumer.processor import DeadLetter, RecordProcessor, name_of
from millstream._errors import (
    ClientClosedError,
    InvalidReplicationFactorError,
    InvalidRequestError,
    MillstreamError,
)
from millstream._fetch.records import ConsumerRecord
from millstream._loggers import get_logger

if TYPE_CHECKING:
    from millstream._consumer.dead_letter_writer import DeadLetterWriter

_log = get_logger("millstream.process")
# The pause after a dead letter, or its topic, has failed with a retriable error.
_RETRY_S = 1.0
# The time for the last commit after an overdue shutdown. `close` waits for that commit again.
_LAST_COMMIT_MS = 1_000


class ProcessedConsumer(Protocol):
    """The parts of ``AsyncConsumer`` that a session uses."""

    _core: ConsumerCore
    _client: AsyncClient
    _open_channel: OpenChannel | None
    _closed: bool
    _processing: "ProcessSession | None"

    @property
    def _pump(self) -> Callable[[], None]: ...

    async def start(self) -> None:
        """Connect to the cluster."""

    async def _poll[T](self, take: Callable[[], T | None], timeout_ms: int | None) -> T | None: ...

    async def _wait(self, condition: Callable[[], bool], timeout_ms: int | None = None) -> bool: ...


class ProcessSession:
    """Supplies one ``process`` call with records, and writes its dead letters."""

    def __init__(self, consumer: ProcessedConsumer, arguments: ProcessArguments) -> None:
        self.arguments = arguments
        self.now_ms = consumer._client.now_ms
        self.group_id = consumer._core.config.group_id
        self.deserialize = consumer._core.deserializers.apply
        self.processor = RecordProcessor(consumer._core, arguments, consumer._client.random)
        #: True once no further handler may start.
        self.is_stopping = False
        #: True once the shutdown waits no longer. ``on_overdue`` is then called on the loop.
        self.is_overdue = False
        self.on_overdue: Callable[[], None] = lambda: None
        self._consumer = consumer
        self._loop: asyncio.AbstractEventLoop | None = None
        self._shutdown_timer: asyncio.TimerHandle | None = None
        self._writer = _writer_for(consumer) if arguments.dead_letters else None
        self._sources: set[str] = set()
        # Dictionaries instead of sets, so that the order is the same in every run.
        self._tasks: dict[asyncio.Task[None], None] = {}
        self._letters: dict[asyncio.Task[None], None] = {}

    async def begin(self) -> None:
        """Connect, and take over the consumer. Raises MillstreamError."""
        consumer = self._consumer
        if not consumer._closed:
            await consumer.start()
        if consumer._closed:
            raise ClientClosedError("the client is closed")
        if consumer._processing is not None:
            raise InvalidRequestError("process() is already running on this consumer")
        self.processor.begin()
        self._loop = asyncio.get_running_loop()
        consumer._processing = self
        consumer._pump()

    async def next_records(self) -> Iterator[ConsumerRecord]:
        """Declare the delivered records processed, and wait for more. The result may be empty.

        This is a poll, so the member stays in its group during any delay. Raises its errors.
        """
        due_ms = self.processor.next_retry_ms()
        timeout_ms = None if due_ms is None else max(0, due_ms - self.now_ms())
        return await self._consumer._poll(self.take, timeout_ms) or iter(())

    def take(self) -> Iterator[ConsumerRecord] | None:
        """Take records within the poll of ``next_records``."""
        if self.must_end:
            return iter(())
        records = self.processor.take(self.now_ms())
        partition = self._consumer._core.delivery.iterated
        if records and partition and partition.name.topic not in self._sources:
            # A wrong name or a missing permission then shows long before the first dead letter.
            self._sources.add(partition.name.topic)
            if topic := self.arguments.dead_letter_topic(partition.name.topic):
                self._spawn(self._prepare(partition.name.topic, topic))
        return records

    @property
    def must_end(self) -> bool:
        """True if ``process`` must return or raise instead of calling the handler again."""
        return self.is_stopping or self.processor.error is not None

    def failed(self, record: ConsumerRecord, error: Exception) -> None:
        """Handle the failure of the last delivered record."""
        if (letter := self.processor.failed(record, error, self.now_ms())) is not None:
            self._letters[self._spawn(self._write(letter))] = None
        self._consumer._pump()

    # --- dead letters ---------------------------------------------------------------------------

    def _spawn(self, work: Coroutine[Any, Any, None]) -> "asyncio.Task[None]":
        task = asyncio.create_task(work)
        self._tasks[task] = None
        task.add_done_callback(self._task_done)
        return task

    def _task_done(self, task: "asyncio.Task[None]") -> None:
        self._tasks.pop(task, None)
        self._letters.pop(task, None)
        self._consumer._pump()

    async def _prepare(self, source: str, topic: str) -> None:
        assert self._writer is not None
        try:
            self.processor.check_dead_letter_topic(source, topic)
            while not await _succeeds(partial(self._writer.prepare, source, topic), topic):
                pass
        except Exception as error:  # noqa: BLE001 - raised by `process`
            self.processor.give_up(error)

    async def _write(self, letter: DeadLetter) -> None:
        assert self._writer is not None
        subject = f"the dead letter of {name_of(letter.original)}"
        try:
            self.processor.check_dead_letter_topic(letter.original.topic, letter.topic)
            while letter.held.is_held:
                if await _succeeds(partial(self._writer.write, letter), subject):
                    self.processor.written(letter, self.now_ms())
        except Exception as error:  # noqa: BLE001 - raised by `process`
            self.processor.not_written(letter, error)

    # --- the end --------------------------------------------------------------------------------

    def stop(self, *, hurry: bool = False) -> None:
        """Start no further handler. Any thread or signal handler may call this."""
        self.is_stopping = True
        if self._loop is not None:
            with suppress(RuntimeError):  # The loop is closed.
                self._loop.call_soon_threadsafe(self._begin_shutdown, hurry)

    def _begin_shutdown(self, hurry: bool) -> None:
        if self._consumer._processing is not self:
            return
        if hurry:
            self._become_overdue()
        elif self._shutdown_timer is None:
            self._shutdown_timer = asyncio.get_running_loop().call_later(
                self.arguments.shutdown_ms / 1000, self._become_overdue
            )
        self._consumer._pump()

    def _become_overdue(self) -> None:
        if not self.is_overdue:
            self.is_overdue = True
            self.on_overdue()
            self._consumer._pump()

    async def end(self, *, is_processed: bool, hurry: bool) -> None:
        """Commit the processed records, and return the consumer to the program.

        ``is_processed`` says that no handler was interrupted. Unless ``hurry`` is set, the pending
        dead letters and commits have the rest of the shutdown timeout.
        """
        consumer, commits = self._consumer, self._consumer._core.commits
        if consumer._processing is not self:
            return
        self.on_overdue = lambda: None
        try:
            self.processor.finish_last(self.now_ms(), is_processed=is_processed)
            self._begin_shutdown(hurry)
            await self._wait(
                lambda: self.is_overdue or not (self._letters or commits.pending()),
                self.arguments.shutdown_ms,
            )
        finally:
            self.processor.end()
            consumer._processing = None
            consumer._pump()
            await self.close()
        await self._wait(lambda: not commits.pending(), _LAST_COMMIT_MS)

    async def _wait(self, condition: Callable[[], bool], limit_ms: int) -> None:
        with suppress(ClientClosedError):
            await self._consumer._wait(condition, limit_ms)

    async def close(self) -> None:
        """Abandon the pending dead letters. Their records are not committed."""
        if self._shutdown_timer is not None:
            self._shutdown_timer.cancel()
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        try:
            if tasks:
                await asyncio.wait(tasks)
        finally:
            if self._writer is not None:
                await self._writer.close()


def _writer_for(consumer: ProcessedConsumer) -> "DeadLetterWriter":
    # A consumer without dead letters need not load the producer.
    from millstream._consumer.dead_letter_writer import DeadLetterWriter

    return DeadLetterWriter(consumer._client, consumer._open_channel)


async def _succeeds(attempt: Callable[[], Awaitable[None]], subject: str) -> bool:
    """Return False, after a pause, if a later attempt may succeed. Raises the other errors."""
    try:
        await attempt()
    except MillstreamError as error:
        # The topic cannot get as many replicas as its source has while a broker is down.
        is_temporary = error.retriable or isinstance(error, InvalidReplicationFactorError)
        if error.fatal or not is_temporary:
            raise
        _log.warning("%s is not ready yet, and will be retried: %s", subject, error)
        await asyncio.sleep(_RETRY_S)
        return False
    return True
