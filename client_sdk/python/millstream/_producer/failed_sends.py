"""Makes a transaction's commit fail after one of its sends has raised an exception.

The application may have caught that exception, and the commit would then lack a record. This
module does no I/O, and is thread-safe.
"""

from millstream._errors import InvalidRequestError, MillstreamError, TransactionAbortedError
from millstream._producer.transaction_state import copy_of


class TransactionSends:
    """The sends that were started in one transaction."""

    def __init__(self, *, is_checked: bool) -> None:
        self._is_checked = is_checked
        # The error for the commit, or None.
        self.failure: MillstreamError | None = None

    def fail(self, error: BaseException) -> None:
        """Note that a send has raised this exception."""
        if self._is_checked and self.failure is None:
            self.failure = _for_commit(error)


class FailedSends:
    """A send reads ``current`` when it starts, so that it cannot fail a later transaction."""

    def __init__(self) -> None:
        # False if the producer's owner has its own rules for failures.
        self.is_enabled = True
        self.current = TransactionSends(is_checked=False)

    def begin(self) -> None:
        """Assign later sends to a new transaction."""
        self.current = TransactionSends(is_checked=self.is_enabled)

    def end(self) -> TransactionSends:
        """Assign later sends to no transaction, and return the earlier ones."""
        ended, self.current = self.current, TransactionSends(is_checked=False)
        return ended


def _for_commit(error: BaseException) -> MillstreamError:
    text = "a send of the transaction has failed"
    failure: MillstreamError
    if isinstance(error, MillstreamError):
        failure = copy_of(error, indeterminate=False, message=f"{text}: {error.message}")
    elif isinstance(error, Exception):  # A serializer would reject the same value again.
        failure = InvalidRequestError(f"{text}: {error!r}")
    else:
        failure = TransactionAbortedError("a send of the transaction was interrupted")
    failure.__cause__ = error
    return failure
