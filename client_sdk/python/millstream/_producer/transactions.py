"""Begins, commits and aborts a producer's transactions, on the producer's event loop.

A commit or an abort runs in its own task until its outcome is known. A caller that times out or is
cancelled only stops waiting for that task, and the next call waits for it again.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import AsyncExitStack, contextmanager, suppress
from typing import Any

from millstream._client.async_client import AsyncClient
from millstream._client.timed_lock import hold_within
from millstream._client.transaction_input import GroupOffsets, report_commit
from millstream._errors import (
    BufferFullError,
    ClientClosedError,
    InternalServerError,
    InvalidConfigError,
    InvalidProducerEpochError,
    InvalidProducerIdMappingError,
    InvalidTransactionStateError,
    MillstreamError,
    ProducerFencedError,
    TimedOutError,
    TransactionAbortedError,
    UnavailableError,
)
from millstream._loggers import get_logger
from millstream._producer.call import ProducerIdentity
from millstream._producer.core import ProducerCore
from millstream._producer.dispatcher import ProducerDispatcher
from millstream._producer.failed_sends import FailedSends, TransactionSends
from millstream._producer.transaction_calls import TransactionCalls
from millstream._producer.transaction_state import TransactionPhase, TransactionState, copy_of

_log = get_logger("millstream")
# After these responses to an abort, the coordinator has no open transaction with this epoch.
_EPOCH_IS_GONE = (
    InvalidProducerEpochError,
    InvalidProducerIdMappingError,
    InvalidTransactionStateError,
    TransactionAbortedError,
)
_KEEP_WAITING = "; call {}_transaction() to keep waiting"
# The task of a commit or an abort. Its result is the error, or None after a success.
_Ending = asyncio.Task[MillstreamError | None]


class Transactions:
    """The transactions of one producer. Timeouts are in seconds, and None means no limit."""

    def __init__(
        self, core: ProducerCore, client: AsyncClient, dispatcher: ProducerDispatcher
    ) -> None:
        self._config = core.config
        self._sender = core.sender
        self._accumulator = core.accumulator
        self._state = core.sender.transaction or TransactionState()
        self.sends = FailedSends()
        self._client = client
        self._dispatcher = dispatcher
        self._calls = TransactionCalls(core.config, client)
        self._initializing = asyncio.Lock()
        # Keeps offsets in order, and makes a commit wait for them.
        self._sending_offsets = asyncio.Lock()
        # The offsets that the open transaction has.
        self._offsets: list[GroupOffsets] = []
        # The commit whose outcome the application has not received yet.
        self._commit: _Ending | None = None
        self._abort: _Ending | None = None
        # The last failure that was retried, to explain a timeout.
        self._last_error: MillstreamError | None = None

    @property
    def in_progress(self) -> bool:
        """True if a transaction has begun and has not ended. This is thread-safe."""
        return self._state.phase is not TransactionPhase.IDLE

    @property
    def failure(self) -> MillstreamError | None:
        """The reason why the open transaction cannot commit, or None. This is thread-safe."""
        return self._sender.fatal or self._state.failure

    def check_config(self) -> None:
        """Raise InvalidConfigError unless the producer has a transactional id."""
        if not self._config.transactional_id:
            raise InvalidConfigError("transactions need the producer setting transactional.id")

    def check(self) -> None:
        """Raise an error unless the producer can run transactions. This is thread-safe."""
        self.check_config()
        self._dispatcher.check()

    async def init(self, timeout: float | None = None) -> None:
        """Take over the transactional id, unless this producer already has.

        Without a timeout, the limit is default.api.timeout.ms.
        """
        self.check()
        timeout_ms = self._timeout_ms(timeout)
        async with hold_within(self._initializing, timeout_ms, "init_transactions()") as left_ms:
            if not self._sender.identity.producer_id:
                self._sender.identity = await self._calls.init(None, left_ms)

    async def begin(self) -> None:
        """Open a transaction, after the previous one has ended."""
        await self.init()
        state, limit_s = self._state, self._config.default_api_timeout_ms / 1000
        if state.phase is TransactionPhase.ABORTING or not (
            self._abort is None or self._abort.done()
        ):
            await self._outcome(self._abort_task(), "abort", limit_s)
        self.check()
        if state.phase is not TransactionPhase.IDLE:
            raise InvalidTransactionStateError(state.phase.value)
        self._commit = self._abort = self._last_error = None
        self._sender.drop_transaction()  # A send may have overlapped the previous commit.
        # An aborted transaction's offsets may still be waiting for their coordinator.
        self._sending_offsets = asyncio.Lock()
        self._offsets = []
        state.number += 1
        self.sends.begin()
        state.phase = TransactionPhase.OPEN

    async def send_offsets(self, offsets: GroupOffsets, timeout: float | None = None) -> None:
        """Add offsets to the open transaction. A failure dooms the transaction.

        Without a timeout, the limit is default.api.timeout.ms.
        """
        self.check_open()
        if not offsets.offsets:
            return
        identity = self._sender.identity
        self._state.is_used = True
        self._offsets.append(offsets)
        lock = hold_within(self._sending_offsets, self._timeout_ms(timeout), "send_offsets()")
        async with AsyncExitStack() as held:
            try:
                left_ms = await held.enter_async_context(lock)
                await self._calls.commit_offsets(identity, offsets, left_ms)
                # The consumer may have looked up its position before these offsets were pending,
                # and would then deliver their records again.
                if offsets.was_reassigned():
                    raise TransactionAbortedError(
                        "a partition was assigned to the consumer again while its offset was sent"
                    )
            except BaseException as error:
                # Fail before the lock is released, because a commit may be waiting for it.
                if self._sender.identity is not identity:
                    raise TransactionAbortedError("the transaction was aborted") from error
                reported = self.fail(error)
                if reported is error:
                    raise
                raise reported from reported.__cause__

    def _timeout_ms(self, timeout: float | None) -> int:
        return self._config.default_api_timeout_ms if timeout is None else int(timeout * 1000)

    def check_open(self) -> None:
        """Raise an error unless the application may add offsets. This is thread-safe."""
        self.check()
        self._state.check_send()

    def check_end_of_block(self) -> None:
        """Raise an error if a ``with`` block's transaction has ended early. This is thread-safe."""
        self.check()
        if not self.in_progress:
            raise InvalidTransactionStateError(
                "the transaction was committed or aborted before the end of its with block; leave "
                "the block to commit it, or raise an exception to abort it"
            )

    def fail(self, error: BaseException) -> BaseException:
        """Doom the transaction because offsets are missing, and return the error to raise."""
        if not self._state.may_send:
            # A batch has failed meanwhile, usually for the same reason.
            is_consequence = isinstance(error, MillstreamError) and not error.fatal
            return self._state.refusal() if is_consequence and self._state.failure else error
        if not isinstance(error, MillstreamError):
            self._fail_transaction(TransactionAbortedError("send_offsets() was interrupted"))
            return error
        return self._fail_transaction(error)

    def _fail_transaction(self, error: MillstreamError) -> MillstreamError:
        reported = self._state.fail(error)
        if reported.fatal:
            self._sender.fail_all(reported)
        self._dispatcher.schedule()
        return reported

    def _take_over_failures(self) -> None:
        """Keep a flush from raising the failures of a transaction that is being ended."""
        self._sender.unreported.ended_transaction = self._state.number

    # ---- committing

    async def commit(self, timeout: float | None) -> None:
        """Commit the open transaction, or keep waiting for an earlier call's commit."""
        self._take_over_failures()
        if self._commit is None:
            self.check()
            if not (self._state.phase is TransactionPhase.OPEN and self._state.may_be_fenced):
                self._state.check_send()
            self._state.phase = TransactionPhase.FLUSHING
            for queue in tuple(self._accumulator.active):
                self._accumulator.close_drafts(queue)
            self._commit = self._spawn(self._run_commit(self.sends.end()))
        task = self._commit
        error = await self._result(task, "commit", timeout)
        if self._commit is task:
            self._commit = None
        if error is not None:
            raise copy_of(error, indeterminate=error.indeterminate)

    async def _run_commit(self, sends: TransactionSends) -> MillstreamError | None:
        state = self._state
        async with self._sending_offsets:
            while state.may_send and sends.failure is None and self._sender.pending():
                await self._dispatcher.flush(None)
        if state.may_send and sends.failure is not None:
            self._fail_transaction(sends.failure)
        if state.may_be_fenced:
            await self._detect_fencing()
        if self._sender.fatal is not None:
            return self._sender.fatal
        if not state.may_send:
            state.phase = TransactionPhase.OPEN
            return state.refusal()
        state.phase = TransactionPhase.COMMITTING
        try:
            await self._end(commit=True)
        except MillstreamError as error:
            return self._commit_failed(error)
        report_commit(self._offsets)
        state.reset()
        return None

    async def _detect_fencing(self) -> None:
        """Ask the coordinator why a broker has rejected the epoch, by aborting the transaction.

        The application's own abort is then a retry, which has the same result.
        """
        try:
            await self._calls.end(self._sender.identity, commit=False)
        except ProducerFencedError as error:
            error.indeterminate = False  # No commit was requested.
            self._sender.fail_all(error)
        except MillstreamError as error:
            self._last_error = error

    def _commit_failed(self, error: MillstreamError) -> MillstreamError:
        self._state.phase = TransactionPhase.OPEN
        if isinstance(error, TransactionAbortedError):
            error.indeterminate = False  # The retry of a successful commit would have succeeded.
        elif error.indeterminate:
            error.fatal = True  # Nothing can reveal the outcome to this producer.
        if not error.fatal:
            return self._fail_transaction(error)
        self._sender.fail_all(error)
        return error

    # ---- aborting

    async def abort(self, timeout: float | None) -> None:
        """Abort the transaction, if there is one. Raises InvalidTransactionStateError if an earlier
        call's commit turns out to have succeeded."""
        self._take_over_failures()
        self.check()
        commit = self._commit
        if commit is None and not self.in_progress:
            return
        await self._outcome(self._abort_task(), "abort", timeout)
        self._commit = None
        if commit is not None and commit.result() is None:
            raise InvalidTransactionStateError(
                "the transaction cannot be aborted, because its commit has succeeded"
            )

    def begin_abort(self) -> None:
        """Abort the transaction without waiting."""
        if self.in_progress and not self._dispatcher.closed:
            self._abort_task()

    def _abort_task(self) -> _Ending:
        """Return the abort in progress, or start one."""
        self._take_over_failures()
        self.sends.end()
        if self._abort is None or self._abort.done():
            state = self._state
            if state.may_send:
                self._fail_transaction(
                    TransactionAbortedError("the application has aborted the transaction")
                )
            if state.phase is TransactionPhase.OPEN:
                state.phase = TransactionPhase.ABORTING
            self._abort = self._spawn(self._run_abort(self._commit))
        return self._abort

    async def _run_abort(self, commit: _Ending | None) -> MillstreamError | None:
        state = self._state
        if commit is not None:
            await asyncio.wait((commit,))
        if self._sender.fatal is not None or state.phase is TransactionPhase.IDLE:
            return self._sender.fatal
        state.phase = TransactionPhase.ABORTING
        # The abort starts a new epoch, so brokers reject any batch that is still in flight.
        self._dispatcher.drop_transaction()
        try:
            try:
                await self._end(commit=False)
            except _EPOCH_IS_GONE:
                identity = self._sender.identity
                self._sender.identity = await self._retry(lambda: self._calls.init(identity))
        except MillstreamError as error:
            if isinstance(error, ProducerFencedError):
                self._sender.fail_all(error)
            return error
        state.reset()
        return None

    # ---- closing

    async def close(self, timeout: float | None) -> None:
        """Abort the open transaction within ``timeout`` seconds, and close the producer.

        The abort takes at most request.timeout.ms, because the coordinator would abort the
        transaction anyway.
        """
        limit_s = self._config.request_timeout_ms / 1000
        self._take_over_failures()
        try:
            if self.in_progress and self._sender.fatal is None and not self._dispatcher.closed:
                has_content = self._state.is_used or self._sender.pending()
                if (
                    self._state.phase in (TransactionPhase.OPEN, TransactionPhase.FLUSHING)
                    and has_content
                ):
                    _log.warning("the producer is closing with an open transaction; aborting it")
                with suppress(MillstreamError):
                    await self.abort(limit_s if timeout is None else min(timeout, limit_s))
        finally:
            for task in (self._commit, self._abort):
                if task is not None:
                    task.cancel()
            await self._dispatcher.close(0 if self.in_progress else timeout)

    # ---- calls

    async def _end(self, *, commit: bool) -> None:
        """Tell the coordinator the outcome, unless it cannot know about the transaction."""
        if self._state.is_used:
            identity = self._sender.identity
            self._sender.identity = await self._retry(
                lambda: self._calls.end(identity, commit=commit)
            )

    async def _retry(self, call: Callable[[], Awaitable[ProducerIdentity]]) -> ProducerIdentity:
        """Retry a call until the coordinator gives a final response."""
        backoff, indeterminate = self._client.backoff(), False
        while True:
            try:
                return await call()
            except MillstreamError as error:
                indeterminate = indeterminate or error.indeterminate
                final = self._sender.fatal or error
                if final.fatal or not (error.retriable or isinstance(error, InternalServerError)):
                    raise copy_of(final, indeterminate=indeterminate) from None
                self._last_error = error
            await asyncio.sleep(backoff.next_whole_ms() / 1000)
            if self._sender.fatal is not None:
                raise copy_of(self._sender.fatal, indeterminate=indeterminate)

    def _spawn(self, coroutine: Coroutine[Any, Any, MillstreamError | None]) -> _Ending:
        return asyncio.create_task(coroutine, name="millstream-transaction")

    async def _outcome(self, task: _Ending, verb: str, timeout: float | None) -> None:
        """Wait for a task, and raise its error."""
        error = await self._result(task, verb, timeout)
        if error is not None:
            raise copy_of(error, indeterminate=error.indeterminate)

    async def _result(
        self, task: _Ending, verb: str, timeout: float | None
    ) -> MillstreamError | None:
        """Wait for a task and return its result. Raises TimedOutError or ClientClosedError."""
        await asyncio.wait((task,), timeout=timeout)
        if not task.done():
            cause = "" if self._last_error is None else f", after {self._last_error}"
            raise TimedOutError(
                f"the {verb} is still in progress{cause}{_KEEP_WAITING.format(verb)}"
            )
        if task.cancelled():
            raise ClientClosedError(
                f"the producer was closed during the {verb}", indeterminate=True
            )
        return task.result()


def report_failed_abort(error: BaseException, failure: MillstreamError) -> None:
    """Add an abort's failure to the error that leaves a ``with`` block.

    Raises the failure instead if the error promises that the producer can continue, and it cannot.
    """
    if failure.fatal and isinstance(error, TransactionAbortedError):
        raise copy_of(failure, indeterminate=False) from error
    if failure.code != getattr(error, "code", None):
        error.add_note(f"while aborting the transaction: {failure}")


class _AbortedByTimeoutError(TimedOutError, TransactionAbortedError):
    pass


class _AbortedByOutageError(UnavailableError, TransactionAbortedError):
    pass


class _AbortedByFullBufferError(BufferFullError, TransactionAbortedError):
    pass


@contextmanager
def outage_as_abort(is_enabled: bool) -> Iterator[None]:
    """Raise an outage's error as a TransactionAbortedError, after which a loop polls again.

    The error also keeps its own class, which programs may catch.
    """
    try:
        yield
    except MillstreamError as error:
        for kind in (_AbortedByTimeoutError, _AbortedByOutageError, _AbortedByFullBufferError):
            if is_enabled and error.code == kind.code:
                cause = error.message.removesuffix(_KEEP_WAITING.format("abort"))
                raise kind(
                    f"{cause}; the consumer will deliver its records again",
                    indeterminate=False,
                    details=error.details,
                ) from error
        raise
