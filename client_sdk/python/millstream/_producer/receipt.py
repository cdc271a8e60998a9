"""Delivery receipts, which ``send`` returns immediately and which later hold the result.

To keep the cost per record low, a receipt is only a tuple of a batch and an index into it. The
objects needed for waiting are created only when a caller waits.
"""

import asyncio
import sys
import threading
from collections.abc import Callable, Generator, Iterator, Sequence
from concurrent.futures import Future
from contextlib import suppress
from contextvars import Context
from functools import partial
from queue import Empty
from typing import Any, NamedTuple

from millstream._client.clock import Real
from millstream._client.unsupported_names import UnsupportedName
from millstream._errors import MillstreamError, TimedOutError
from millstream._loggers import get_logger
from millstream._producer.batch import Batch, RecordMetadata
from millstream._threads import SimpleQueue

_log = get_logger("millstream")


# A batch, the index of a call's first record in it, and the records' positions in the call.
Run = tuple[Batch, int, Sequence[int]]


class _Waiting:
    """Counts the failures of records as reported while the application waits for their result."""

    __slots__ = ("_runs",)

    def __init__(self, *runs: Run) -> None:
        self._runs = runs

    def __enter__(self) -> None:
        for batch, index, positions in self._runs:
            batch.claims[self, index] = range(index, index + len(positions))

    def __exit__(self, *_: object) -> None:
        for batch, index, _positions in self._runs:
            batch.claims.pop((self, index), None)


class _Fields(NamedTuple):
    batch: Batch
    place: int


class _Place(tuple[Batch, int]):
    """Like ``_Fields``, but without the slow Python-level constructor of a named tuple."""

    __slots__ = ()
    _fields = _Fields._fields
    batch: Batch = _Fields.batch
    place: int = _Fields.place

    def _waiting(self) -> _Waiting:
        return _Waiting((self.batch, self.place, (0,)))


class _DoneCallback[R]:
    """A batch waiter that passes a receipt to a callback when the batch is done."""

    def __init__(
        self,
        function: Callable[[R], object],
        receipt: R,
        call: Callable[[Callable[[R], object], R], object],
    ) -> None:
        self.key = function, receipt
        self._call: Callable[[Callable[[R], object], R], object] | None = call

    def __call__(self, _: Batch) -> None:
        call, self._call = self._call, None
        if call is not None:  # Call the function at most once.
            call(*self.key)


class Receipt(_Place):
    """The delivery of one record sent by ``Producer``."""

    __slots__ = ()

    def done(self) -> bool:
        """Return True if the record has been acknowledged or has failed."""
        return self.batch.done

    def result(self, timeout: float | None = None) -> RecordMetadata:
        """Wait for delivery and return the record's metadata.

        Raises the delivery error, or TimedOutError after ``timeout`` seconds. The default is no
        time limit. A timeout does not cancel the delivery. Ctrl-C interrupts the wait immediately.
        """
        if not self.batch.done:
            self.exception(timeout)
        return self.batch.result_of(self.place)

    def exception(self, timeout: float | None = None) -> MillstreamError | None:
        """Wait like ``result``, and return the delivery error, or None on success."""
        if self.batch.done:
            return self.batch.error_of(self.place)
        with self._waiting():
            wait_for((self.batch,), timeout)
            return self.batch.error_of(self.place)

    def add_done_callback(self, function: "Callable[[Receipt], object]") -> None:
        """Call ``function(receipt)`` when the record is acknowledged or fails.

        The function runs in a thread of the client and must not block. Its exceptions are logged.
        """
        self.batch.add_waiter(_DoneCallback(function, self, _call_and_log))

    def future(self) -> "Future[RecordMetadata]":
        """Return the result as a future, for use with ``concurrent.futures``."""
        return _ReceiptFuture(self)

    _condition = UnsupportedName("pass receipt.future() to the functions of concurrent.futures")


class _ReceiptFuture(Future[RecordMetadata]):
    """A receipt as a future. Its failure counts as reported only once the application reads it."""

    def __init__(self, receipt: Receipt) -> None:
        super().__init__()
        self._receipt = receipt
        self.set_running_or_notify_cancel()
        receipt.add_done_callback(self._settle)

    def _settle(self, receipt: Receipt) -> None:
        if (error := receipt.batch.peek_error(receipt.place)) is None:
            self.set_result(receipt.result())
        else:
            self.set_exception(error)

    def result(self, timeout: float | None = None) -> RecordMetadata:
        self.exception(timeout)
        return self._receipt.result()

    def exception(self, timeout: float | None = None) -> BaseException | None:
        with self._receipt._waiting():
            super().exception(timeout)
            return self._receipt.exception()


class AsyncReceipt(_Place):
    """The delivery of one record sent by ``AsyncProducer``. Await it for the record's metadata."""

    __slots__ = ()

    def done(self) -> bool:
        """Return True if the record has been acknowledged or has failed."""
        return self.batch.done

    def result(self) -> RecordMetadata:
        """Return the record's metadata without waiting. To wait, await the receipt.

        Raises the delivery error, or asyncio.InvalidStateError if delivery is still in progress.
        """
        if not self.batch.done:
            raise asyncio.InvalidStateError("the record is not delivered yet; await the receipt")
        return self.batch.result_of(self.place)

    def exception(self) -> MillstreamError | None:
        """Return the delivery error, or None on success, without waiting.

        Raises asyncio.InvalidStateError if delivery is still in progress.
        """
        if not self.batch.done:
            raise asyncio.InvalidStateError("the record is not delivered yet; await the receipt")
        return self.batch.error_of(self.place)

    def cancel(self, msg: object = None) -> bool:
        """Return False, because a send cannot be cancelled."""
        return False

    def cancelled(self) -> bool:
        """Return False, because a send cannot be cancelled."""
        return False

    def add_done_callback(
        self, function: "Callable[[AsyncReceipt], object]", *, context: Context | None = None
    ) -> None:
        """Call ``function(receipt)`` on the event loop when the record is acknowledged or fails."""
        loop = asyncio.get_running_loop()
        call = partial(loop.call_soon, context=context)
        self.batch.add_waiter(_DoneCallback(function, self, call))

    def remove_done_callback(self, function: "Callable[[AsyncReceipt], object]") -> int:
        """Remove a callback, and return how many times it had been added."""
        waiters = self.batch.waiters
        found = [waiter for waiter in waiters if getattr(waiter, "key", None) == (function, self)]
        for waiter in found:
            waiters.remove(waiter)
        return len(found)

    def __await__(self) -> Generator[Any, None, RecordMetadata]:
        """Wait until the record is delivered. Cancelling the wait does not cancel the delivery."""
        if not self.batch.done:
            with self._waiting():
                yield from settled(self.batch)
        return self.batch.result_of(self.place)


class _ManyPlaces:
    """The deliveries of one ``send_many`` call."""

    __slots__ = ("count", "runs")

    def __init__(self) -> None:
        self.runs: list[Run] = []
        self.count = 0

    def __len__(self) -> int:
        """Return the number of records."""
        return self.count

    def done(self) -> bool:
        """Return True if every record has been acknowledged or has failed."""
        return all(batch.done for batch, _, _ in self.runs)

    def _results(self) -> list[RecordMetadata]:
        for batch, index, positions in self.runs:
            if batch.error is not None:  # The first error reports the failure of the whole call.
                batch.claim(index, index + len(positions))
        out: list[Any] = [None] * self.count
        for batch, index, positions in self.runs:
            for position in positions:
                out[position] = batch.result_of(index)
                index += 1
        return out

    def errors(self) -> Iterator[tuple[int, MillstreamError]]:
        """Yield (index in the call's values, error) for every record that has failed so far."""
        for batch, index, positions in self.runs:
            if batch.done and (batch.error is not None or batch.parts):
                for position in positions:
                    error = batch.error_of(index)
                    if error is not None:
                        yield position, error
                    index += 1


class Receipts(_ManyPlaces):
    """The deliveries of one ``Producer.send_many``."""

    __slots__ = ()

    def result(self, timeout: float | None = None) -> list[RecordMetadata]:
        """Wait for all records, and return their metadata in the order in which they were given.

        Raises the error of the first record that failed, or TimedOutError after ``timeout``
        seconds. ``errors`` returns all failures.
        """
        with _Waiting(*self.runs):
            wait_for([batch for batch, _, _ in self.runs], timeout)
            return self._results()


class AsyncReceipts(_ManyPlaces):
    """The deliveries of one ``AsyncProducer.send_many``. Await it for the records' metadata."""

    __slots__ = ()

    def __await__(self) -> Generator[Any, None, list[RecordMetadata]]:
        """Wait for all records. Raises the error of the first record that failed."""
        with _Waiting(*self.runs):
            for batch, _, _ in self.runs:
                if not batch.done:
                    yield from settled(batch)
            return self._results()


def wait_for(batches: Sequence[Batch], timeout: float | None) -> None:
    """Wait until all batches are done. Raises TimedOutError after ``timeout`` seconds."""
    pending = [batch for batch in batches if not batch.done]
    if not pending:
        return
    if sys.is_finalizing():  # The producer's thread will never run again.
        raise unsettled("the record cannot be sent because Python is exiting", pending)
    # Use no lock, because a signal handler may send and wait while this thread holds it.
    settled_batches: SimpleQueue[Batch] = SimpleQueue()
    for batch in pending:
        batch.add_waiter(settled_batches.put)
    deadline = None if timeout is None else Real.monotonic() + timeout
    try:
        while not all(batch.done for batch in pending):
            left_s = None if deadline is None else max(0.0, deadline - Real.monotonic())
            settled_batches.get(timeout=left_s)
    except Empty:
        raise unsettled("the record is not acknowledged yet", pending) from None
    finally:
        for batch in pending:
            batch.drop_waiter(settled_batches.put)


def _call_and_log(function: Callable[[Receipt], object], receipt: Receipt) -> None:
    try:
        function(receipt)
    except Exception:  # noqa: BLE001 - whatever the application raises
        _log.exception("a receipt's done callback raised an exception")


def unsettled(text: str, batches: Sequence[Batch]) -> TimedOutError:
    """Return the error for a wait that timed out, with the exceeded quota or the cause of the last
    failed attempt."""
    for batch in batches:
        if not batch.done and (quota := batch.throttled) is not None:
            return TimedOutError(f"{text}, because {quota.message}", details=quota.details)
    failures = [batch.last_failure for batch in batches if not batch.done and batch.last_failure]
    if not failures:
        return TimedOutError(text)
    last = failures[0]
    return TimedOutError(f"{text}; the last attempt failed with {last}", details=last.details)


class _Settled(asyncio.Future[None]):
    """A future that a batch completes, from any thread."""

    __slots__ = ("batch", "thread")
    batch: Batch
    thread: int

    def settle(self, _: Batch) -> None:
        if threading.get_ident() == self.thread:
            self._finish()
        else:
            with suppress(RuntimeError):  # The event loop is closed, so no task is waiting.
                self.get_loop().call_soon_threadsafe(self._finish)

    def _finish(self) -> None:
        if not self.done():
            self.set_result(None)

    def cancel(self, msg: Any = None) -> bool:
        self.batch.drop_waiter(self.settle)
        return super().cancel(msg)


def settled(batch: Batch) -> "asyncio.Future[None]":
    """Return a future of the running event loop that completes when the batch is done."""
    future = _Settled()
    future.batch, future.thread = batch, threading.get_ident()
    batch.add_waiter(future.settle)
    return future
