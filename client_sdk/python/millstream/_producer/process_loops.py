"""The loops of ``Producer.process`` and ``AsyncProducer.process``. ``ProcessState`` decides."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AbstractAsyncContextManager, AbstractContextManager, contextmanager, suppress
from functools import partial
from inspect import isasyncgen, isawaitable, iscoroutine, isgenerator
from typing import Any, Protocol

from millstream._client.transaction_input import Deserialize, TransactionInput
from millstream._client.value_types import V_co
from millstream._errors import MillstreamError
from millstream._fetch.records import ConsumerRecord
from millstream._producer.processing import POLL_S, ProcessState, WrongHandlerError
from millstream._producer.transactions import Transactions

OnCommit = Callable[[list[ConsumerRecord]], object]


class ProcessInput(TransactionInput, Protocol[V_co]):
    """A consumer, with the type of its values."""

    def getone(self) -> ConsumerRecord[V_co] | Awaitable[ConsumerRecord[V_co]]:
        """Return the next record."""


class _BlockingProducer(Protocol):
    _transactions: Transactions

    def transaction(
        self, consumer: ProcessInput[Any], *, max_records: int, timeout: float
    ) -> AbstractContextManager[Iterator[ConsumerRecord]]: ...


class _Async(Protocol):
    _transactions: Transactions

    def transaction(
        self, consumer: ProcessInput[Any], *, max_records: int, timeout: float
    ) -> AbstractAsyncContextManager[Iterator[ConsumerRecord]]: ...


def run_blocking(
    producer: _BlockingProducer,
    consumer: ProcessInput[Any],
    state: ProcessState,
    on_commit: OnCommit | None,
) -> None:
    """Process records in the calling thread."""
    with _raw_records(consumer) as deserialize:
        while not state.must_stop:
            try:
                block = producer.transaction(consumer, max_records=state.limit, timeout=POLL_S)
                with block as records, _calling(producer, consumer, state):
                    for result in state.calls(records, deserialize, consumer._is_typed):
                        _check_has_run(result)
            except Exception as error:  # noqa: BLE001 - raised again unless it can be retried
                time.sleep(state.failed(error))
                continue
            if (done := state.committed()) and on_commit is not None:
                _check_has_run(on_commit(done))


async def run_async(
    producer: _Async, consumer: ProcessInput[Any], state: ProcessState, on_commit: OnCommit | None
) -> None:
    """Process records in the calling task."""
    with _raw_records(consumer) as deserialize, _collecting_sends(producer) as sends:
        while not state.must_stop:
            sends.clear()
            try:
                block = producer.transaction(consumer, max_records=state.limit, timeout=POLL_S)
                async with block as records:
                    with _calling(producer, consumer, state):
                        for result in state.calls(records, deserialize, consumer._is_typed):
                            _check_has_run(await _awaitable(result))
                            _check_awaited(sends)
            except Exception as error:  # noqa: BLE001 - raised again unless it can be retried
                await asyncio.sleep(state.failed(error))
                continue
            done = state.committed()
            if done and on_commit is not None and isawaitable(result := on_commit(done)):
                await result


@contextmanager
def _raw_records(consumer: TransactionInput) -> Iterator[Deserialize]:
    """Deserialize in the loop instead of the poll, so that ``on_error`` receives those errors."""
    consumer._use_deserializers(False)
    try:
        yield consumer._deserializer()
    finally:
        with suppress(MillstreamError):  # The consumer is closed.
            consumer._use_deserializers(True)


@contextmanager
def _calling(
    producer: _BlockingProducer | _Async, consumer: TransactionInput, state: ProcessState
) -> Iterator[None]:
    """Enclose a transaction's calls of the application, and return the unused records."""
    try:
        yield
    except Exception:
        state.interrupted(producer._transactions.failure)
        raise
    if state.rest:
        consumer._give_back(list(state.rest))


@contextmanager
def _collecting_sends(producer: _Async) -> Iterator[list[Any]]:
    """Collect the coroutines of the producer's sends. Outside ``process``, they stay unwrapped."""
    sends: list[Any] = []

    def collect(method: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
        sends.append(method(*arguments, **options))
        return sends[-1]

    methods = {name: getattr(producer, name) for name in ("send", "send_and_wait", "send_many")}
    vars(producer).update({name: partial(collect, method) for name, method in methods.items()})
    try:
        yield sends
    finally:
        vars(producer).update(methods)


def _check_awaited(sends: list[Any]) -> None:
    """Reject a send that has not finished, because the offset would be committed without it."""
    while sends:
        if getattr(sends.pop(), "cr_frame", None) is not None:
            raise WrongHandlerError("the function must await producer.send before it returns")


def _check_has_run(result: object) -> None:
    if result is None:
        return
    if iscoroutine(result):
        result.close()
        raise WrongHandlerError(
            "the function has returned a coroutine that was not awaited; an async function needs "
            "AsyncProducer.process, and must await producer.send"
        )
    if isgenerator(result) or isasyncgen(result):
        raise WrongHandlerError("the function must call producer.send instead of yielding output")


def _awaitable(result: object) -> Awaitable[Any]:
    """Reject a plain function, whose calls of ``AsyncProducer.send`` would send nothing."""
    if not isawaitable(result):
        _check_has_run(result)
        raise WrongHandlerError(
            "AsyncProducer.process needs async functions as handler and on_error"
        )
    return result
