"""The decisions of ``process``: which records share a transaction, and what follows a failure.

A record that has failed always begins a transaction. The records before it are therefore committed
first, and are not handled again for each of its attempts.

This module does no I/O.
"""

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from inspect import signature
from typing import Any, Protocol

from millstream._client.retry import client_backoff
from millstream._client.transaction_input import Deserialize
from millstream._errors import (
    ClientClosedError,
    ForkedError,
    InvalidConfigError,
    InvalidRequestError,
    InvalidTransactionStateError,
    MillstreamError,
    PermissionDeniedError,
    TransactionAbortedError,
    UnknownPartitionError,
    UnknownTopicError,
)
from millstream._fetch.records import ConsumerRecord
from millstream._loggers import get_logger
from millstream._producer.core import ProducerCore
from millstream._typed.registrations import UNREGISTERED_TOPIC

_log = get_logger("millstream")
# How long a poll waits before the loop checks whether it must stop.
POLL_S = 0.5
# A transaction takes no further record after this time, because it delays the output's readers.
_TRANSACTION_MS_MAX = 1_000
# The most failed records to remember. Those of lost partitions are never committed here.
_FAILURES_MAX = 10_000
# These errors would affect every record, so they end the loop instead of filling a dead-letter
# topic.
_SETUP_ERRORS = (
    ClientClosedError,
    ForkedError,
    InvalidConfigError,
    InvalidTransactionStateError,
    PermissionDeniedError,
    UnknownTopicError,
)


class StopSignal(Protocol):
    """A ``threading.Event``, an ``asyncio.Event`` or a similar object."""

    def is_set(self) -> bool:
        """Return True if processing must stop."""


class WrongHandlerError(TypeError):
    """The handler's code has not run as its author expects, for example without an event loop."""


@dataclass(slots=True)
class _ProcessFailure:
    attempts: int
    error: Exception


class ProcessState:
    """The state of one ``process`` call. Its driver polls, runs ``calls`` in a transaction, and
    then reports ``committed`` or ``failed``."""

    def __init__(
        self,
        core: ProducerCore,
        handler: Callable[..., Any],
        on_error: Callable[..., Any] | None,
        max_attempts: int,
        stop: StopSignal | None,
        records_max: int,
    ) -> None:
        _check_signature("handler", handler, "record")
        if on_error is not None:
            _check_signature("on_error", on_error, "record", "error")
        if max_attempts < 1:
            raise InvalidRequestError(f"max_attempts is {max_attempts}, but must be at least 1")
        self._handler, self._on_error = handler, on_error
        self._max_attempts = max_attempts
        self._stop = stop
        self._now_ms, config = core.clock.monotonic_ms, core.config
        self._timeout_ms = config.transaction_timeout_ms
        self._backoff = client_backoff(
            config.retry_backoff_ms, config.retry_backoff_max_ms, core.random
        )
        self._failures: dict[tuple[Any, ...], _ProcessFailure] = {}
        # The most records for the next poll.
        self.limit = self._records_max = records_max
        # The records of the poll that this transaction has not taken.
        self.rest: deque[ConsumerRecord] = deque()
        # The records of this transaction. The last one is being handled if ``_is_handling``.
        self._taken: list[ConsumerRecord] = []
        self._is_handling = self._has_given_up = False
        # When the handler was last called, and how long that call took.
        self._called_at_ms = self._call_ms = 0
        self._cause: MillstreamError | None = None

    @property
    def must_stop(self) -> bool:
        """True if the application has asked the loop to end."""
        return self._stop is not None and self._stop.is_set()

    def calls(
        self,
        records: Iterator[ConsumerRecord],
        deserialize: Deserialize,
        is_typed: Callable[[str], bool],
    ) -> Iterator[Any]:
        """Call the application for the records of one transaction, and yield each result."""
        self.rest = rest = deque(records)
        now_ms = self._now_ms()
        until_ms = now_ms + min(_TRANSACTION_MS_MAX, self._timeout_ms // 4)
        while rest and not self.must_stop:
            failure = self._failures.get(_key(rest[0]))
            if self._taken and (failure or now_ms >= until_ms):
                return
            record = rest.popleft()
            self._taken.append(record)
            self._is_handling, self._called_at_ms = True, now_ms
            yield self._call(record, failure, deserialize, is_typed)
            now_ms = self._now_ms()
            self._is_handling, self._call_ms = False, now_ms - self._called_at_ms

    def _call(
        self,
        raw: ConsumerRecord,
        failure: _ProcessFailure | None,
        deserialize: Deserialize,
        is_typed: Callable[[str], bool],
    ) -> Any:
        if failure is None or failure.attempts < self._max_attempts:
            self._taken[-1] = record = deserialize(raw)
            return self._handler(record)
        if self._on_error is None:
            self._has_given_up = True
            raise failure.error
        try:
            self._taken[-1] = deserialize(raw)
        except Exception as error:  # noqa: BLE001 - on_error then receives the record's bytes
            failure.error = error
        # A dead letter of a typed topic needs the bytes, whether or not they can be decoded.
        return self._on_error(raw if is_typed(raw.topic) else self._taken[-1], failure.error)

    def interrupted(self, cause: MillstreamError | None) -> None:
        """Note that a call has raised an exception, before the transaction is aborted.

        ``cause`` is the transaction's own failure, if it has one. It replaces the exception,
        because the handler may have wrapped the error of ``send``.
        """
        self._cause, self._call_ms = cause, self._now_ms() - self._called_at_ms

    def committed(self) -> list[ConsumerRecord]:
        """Note that the transaction is committed, and return its records."""
        taken, self._taken = self._taken, []
        if taken:
            self._backoff.reset()
            failure = self._failures.pop(_key(taken[0]), None)
            if failure is not None and failure.attempts >= self._max_attempts:
                _log.warning("on_error has handled %s after %r", _name(taken[0]), failure.error)
            if len(taken) >= self.limit:
                self.limit = min(2 * self.limit, self._records_max)
        return taken

    def failed(self, error: Exception) -> float:
        """Note that the transaction was aborted, and return the seconds to wait before the next
        one. Raises the error that ends the loop."""
        taken, self._taken = self._taken, []
        is_from_handler, self._is_handling = self._is_handling and self._cause is None, False
        error, self._cause = self._cause or error, None
        if self._has_given_up:
            error.add_note(f"processing has stopped at {_name(taken[-1])}; on_error can skip it")
        if self._has_given_up or _is_final(error):
            raise error
        if taken and self._was_too_slow(error):
            error.add_note(
                f"the handler took {self._call_ms} ms, and transaction.timeout.ms is "
                f"{self._timeout_ms}"
            )
            if len(taken) == 1:
                self._count_failure(taken[0], error)
            else:  # The record may succeed in a transaction of its own.
                self._failures.setdefault(_key(taken[-1]), _ProcessFailure(0, error))
        elif _is_transient(error):
            _log.warning("retrying from the committed offsets after %s", error)
            if len(taken) > 1:  # The transaction may have been too large for a buffer or a timeout.
                self.limit = len(taken) // 2
        elif not taken:
            raise error
        elif is_from_handler or len(taken) == 1:
            if not self._count_failure(taken[-1], error):
                return 0
        else:  # A broker has rejected some output. Smaller transactions find its input record.
            self.limit = len(taken) // 2
            return 0
        return self._backoff.next_whole_ms() / 1000

    def _was_too_slow(self, error: Exception) -> bool:
        """True if the last call has used up the timeout, without waiting for the cluster."""
        is_outage = getattr(error.__cause__, "retriable", False)
        is_aborted = isinstance(error, TransactionAbortedError) and not error.retriable
        return is_aborted and not is_outage and self._call_ms >= self._timeout_ms

    def _count_failure(self, record: ConsumerRecord, error: Exception) -> bool:
        """Count a failed attempt, and return True if the handler gets another attempt."""
        failure = self._failures.setdefault(_key(record), _ProcessFailure(0, error))
        if failure.attempts >= self._max_attempts:
            error.add_note(f"on_error has failed for {_name(record)}, which is not committed")
            raise error
        failure.attempts, failure.error = failure.attempts + 1, error
        _log.info(
            "attempt %d of %d has failed for %s: %r",
            failure.attempts,
            self._max_attempts,
            _name(record),
            error,
        )
        if len(self._failures) > _FAILURES_MAX:
            del self._failures[next(iter(self._failures))]
        return failure.attempts < self._max_attempts


def _check_signature(name: str, function: Callable[..., Any], *arguments: str) -> None:
    """Reject a function whose every call would fail, and turn its record into a dead letter."""
    try:
        with suppress(ValueError):  # Some built-in functions have no signature.
            signature(function, follow_wrapped=False).bind(*arguments)
    except TypeError as error:
        raise WrongHandlerError(f"cannot call {name}({', '.join(arguments)}): {error}") from None


def _is_final(error: Exception) -> bool:
    if not isinstance(error, MillstreamError):
        return isinstance(error, WrongHandlerError)
    is_setup = isinstance(error, _SETUP_ERRORS) or UNREGISTERED_TOPIC in error.details
    return error.fatal or (is_setup and not _is_transient(error))


def _is_transient(error: Exception) -> bool:
    """True for an error of the cluster that a later transaction may not have."""
    if isinstance(error, UnknownTopicError | UnknownPartitionError):
        return False
    is_retriable = isinstance(error, MillstreamError) and error.retriable
    return is_retriable or isinstance(error, TransactionAbortedError)


def _key(record: ConsumerRecord) -> tuple[Any, ...]:
    """Identify a record. The timestamp distinguishes it from a record of a recreated topic."""
    return record[:4]


def _name(record: ConsumerRecord) -> str:
    return f"the record at offset {record.offset} of {record.topic}-{record.partition}"
