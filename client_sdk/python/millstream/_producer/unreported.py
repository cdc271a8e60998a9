"""Remembers the failed records that the application does not know about, until a flush raises them.

A receipt or a callback reports a record by adding it to its batch's ``claims``. Once a batch is
garbage collected, nothing can claim its records anymore. Its failure is then logged, because a
service may run for weeks without a flush, and is merged with others to limit the memory.

Only the producer's event loop calls ``add``. Any thread may call the other methods, even a signal
handler, so they use no lock.
"""

import sys
import weakref

from millstream._client.clock import Real
from millstream._errors import MillstreamError
from millstream._loggers import get_logger
from millstream._producer.batch import Batch
from millstream._producer.transaction_state import copy_of

_log = get_logger("millstream")
# The minimum interval between log messages for the same topic and reason.
_LOG_INTERVAL_S = 30.0
# Failures are merged when there are more than this, or twice as many as after the last merge.
_FAILURES_UNMERGED = 64


class _Failure:
    """The failed records of one batch."""

    def __init__(self, batch: Batch, error: MillstreamError, transaction: int) -> None:
        self.topic = batch.topic
        # A copy, because the original's traceback may come to refer to the batch.
        self.error = copy_of(error, indeterminate=error.indeterminate)
        self.transaction = transaction
        self.batch = weakref.ref(batch)
        # The number of records of other failures that were merged into this one.
        self.merged = 0
        self._indexes = range(batch.first, batch.first + batch.count)
        self._claims = batch.claims

    def unclaimed(self) -> int:
        return len(set(self._indexes).difference(*tuple(self._claims.values()))) + self.merged


class UnreportedFailures:
    """The failures of one producer that no receipt, callback, flush or transaction has reported."""

    def __init__(self) -> None:
        # False if the producer's owner has its own rules for failures, so that none is raised.
        self.is_enabled = True
        # The number of the last transaction whose commit or abort has been requested. That call
        # deals with the transaction's failures.
        self.ended_transaction = 0
        self._failures: dict[_Failure, bool] = {}
        self._merge_above = _FAILURES_UNMERGED
        self._logged_s: dict[tuple[str, str], float] = {}
        # A producer that is created in an ``except`` clause is not closed because of that error.
        self._handled = sys.exception()

    def __len__(self) -> int:
        """Return the number of remembered failures. Some may have been reported since."""
        return len(self._failures)

    def add(self, batch: Batch, error: MillstreamError, transaction: int = 0) -> None:
        """Remember a failed batch, with the number of the transaction that it has doomed."""
        if len(self._failures) >= self._merge_above:
            self._merge()
        failure = _Failure(batch, error, transaction)
        if not transaction:
            weak = weakref.ref(failure)
            failure.batch = weakref.ref(batch, lambda _: self._log(weak()))
        self._failures[failure] = True

    def clear(self) -> None:
        """Forget all failures."""
        self._failures.clear()

    def take(self) -> MillstreamError | None:
        """Forget all failures, and return the first unreported one with the number of records."""
        taken = [failure for failure in tuple(self._failures) if self._failures.pop(failure, False)]
        counts = {failure: count for failure in taken if (count := self._count(failure))}
        if not (counts and self.is_enabled):
            return None
        first, total = next(iter(counts)), sum(counts.values())
        subject = "1 record failed," if total == 1 else f"{total} records failed, the first"
        return copy_of(
            first.error,
            indeterminate=any(failure.error.indeterminate for failure in counts),
            message=f"{subject} for topic {first.topic!r}: {first.error.message}",
        )

    def check(self, leaving: BaseException | None = None) -> None:
        """Raise the result of ``take``, unless that would replace the exception ``leaving``.

        ``sys.exit(0)`` and the close of a generator are no errors, and would hide the failure.
        """
        if (error := self.take()) is None:
            return
        is_success = isinstance(leaving, SystemExit) and leaving.code in (None, 0)
        if leaving is None or is_success or isinstance(leaving, GeneratorExit):
            raise error
        # The application may catch its own exception, and then never sees the note.
        _log.error("while closing the producer: %s", error)
        leaving.add_note(f"while closing the producer: {error}")

    def leaving_exception(self) -> BaseException | None:
        """Return the exception because of which the caller's ``finally`` clause may be running."""
        return None if sys.exception() is self._handled else sys.exception()

    def _count(self, failure: _Failure) -> int:
        return 0 if 0 < failure.transaction <= self.ended_transaction else failure.unclaimed()

    def _merge(self) -> None:
        """Keep one of the failures whose batches no longer exist."""
        first = None
        for failure in tuple(self._failures):
            if failure.batch() is not None or failure.transaction > self.ended_transaction:
                continue
            count = self._count(failure)
            if count and first is None:
                first = failure
                continue
            if count and first is not None:
                first.merged += count
                first.error.indeterminate |= failure.error.indeterminate
            self._failures.pop(failure, None)
        self._merge_above = max(_FAILURES_UNMERGED, 2 * len(self._failures))

    def _log(self, failure: _Failure | None) -> None:
        if failure is None or not (count := failure.unclaimed()):
            return
        now_s = Real.monotonic()
        recent = tuple(self._logged_s.items())
        self._logged_s = {key: at_s for key, at_s in recent if now_s - at_s < _LOG_INTERVAL_S}
        if (key := (failure.topic, failure.error.code)) not in self._logged_s:
            self._logged_s[key] = now_s
            _log.error(
                "records for %s were not delivered (%d), and the application did not check their "
                "receipts: %s",
                failure.topic,
                count,
                failure.error,
            )
