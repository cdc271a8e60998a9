"""The consumers whose records a producer processes in its transactions.

The producers call this in the application's thread, because a blocking consumer waits for its own
event loop.
"""

from contextlib import suppress
from inspect import iscoroutinefunction
from operator import length_hint
from weakref import WeakKeyDictionary

from millstream._client.transaction_input import BLOCK_FORM, TransactionInput, misuse, next_moment
from millstream._errors import InvalidRequestError, InvalidTransactionStateError, MillstreamError


class Inputs:
    """Remembers each consumer from its first use, so that every later abort rewinds it."""

    def __init__(self, *, is_async: bool) -> None:
        self._is_async = is_async
        # A dictionary instead of a set, so that the order is the same in every run.
        self._consumers: WeakKeyDictionary[TransactionInput, None] = WeakKeyDictionary()
        self._last_abort = 0

    def attach(self, consumer: TransactionInput) -> None:
        """Add a consumer. Raises InvalidRequestError or InvalidConfigError."""
        if not hasattr(consumer, "_attach_to_producer"):
            kind = type(consumer)
            name = f"{kind.__module__}.{kind.__qualname__}".removeprefix("builtins.")
            raise InvalidRequestError(
                f"expected a Consumer or an AsyncConsumer of the package millstream, not {name}"
            )
        if consumer not in self._consumers:
            consumer._attach_to_producer(self._last_abort)
            self._consumers[consumer] = None

    def attach_polled(self, consumer: TransactionInput, max_records: int | None = None) -> None:
        """Like ``attach``, for a consumer that the producer polls."""
        if max_records is not None and max_records < 1:
            raise InvalidRequestError(f"max_records is {max_records}, but must be at least 1")
        self.attach(consumer)
        if iscoroutinefunction(consumer._begin_block) != self._is_async:
            raise InvalidRequestError(
                "a Producer polls a Consumer, and an AsyncProducer polls an AsyncConsumer"
            )

    def not_begun(self, error: BaseException, *, has_polled: bool) -> None:
        """Rewind after a block has failed to begin its transaction."""
        # The records of the consumers may belong to the transaction that is already open.
        if has_polled or not isinstance(error, InvalidTransactionStateError):
            self.rewind()

    def rewind(self) -> None:
        """Return all consumers to their committed offsets.

        This is correct even while the outcome of a commit is unknown, because a consumer waits for
        its pending offsets.
        """
        self._last_abort = next_moment()
        for consumer in list(self._consumers):
            with suppress(MillstreamError):  # The consumer is closed.
                consumer._rewind()


def check_all_taken(records: object) -> None:
    """Raise InvalidTransactionStateError unless a block has taken all records from its iterator."""
    if left := length_hint(records):
        raise misuse(
            f"the transaction was aborted, because its block has not taken {left} of the records "
            f"that it has polled; loop over all of them, as in {BLOCK_FORM}, and pass max_records "
            "to poll fewer"
        )
