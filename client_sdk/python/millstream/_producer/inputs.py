"""The consumers whose records a producer processes in its transactions.

The producers call this in the application's thread, because a blocking consumer waits for its own
event loop.
"""

from contextlib import suppress
from weakref import WeakKeyDictionary

from millstream._client.transaction_input import Activity, TransactionInput, next_moment
from millstream._errors import InvalidRequestError, MillstreamError
from millstream._producer.core import ProducerCore


class Inputs:
    """Remembers each consumer from its first use, so that every later abort rewinds it."""

    def __init__(self, core: ProducerCore) -> None:
        self._core = core
        self._consumers: WeakKeyDictionary[TransactionInput, Activity] = WeakKeyDictionary()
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
            self._consumers[consumer] = consumer._attach_to_producer(self._last_abort)
            self._core.report_output_to(list(self._consumers.values()))

    def begun(self) -> None:
        """Note that the application has begun a transaction."""
        for activity in self._consumers.values():
            activity.steps = activity.begun_at = activity.steps + 1
            if activity.on_begin:
                activity.on_begin()

    def rewind(self) -> None:
        """Return all consumers to their committed offsets.

        This is correct even while the outcome of a commit is unknown, because a consumer waits for
        its pending offsets.
        """
        self._last_abort = next_moment()
        for consumer in list(self._consumers):
            with suppress(MillstreamError):  # The consumer is closed.
                consumer._rewind()
