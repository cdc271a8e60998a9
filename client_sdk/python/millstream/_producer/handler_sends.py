"""Collects the records that the handler of a job sends, from any producer.

A job is accepted only once these records are acknowledged. Otherwise a failed delivery, or a crash
while the records are buffered, would lose the job's result.
"""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from millstream._errors import MillstreamError
from millstream._producer.batch import Batch
from millstream._producer.receipt import Run, settled, wait_for


class HandlerSends:
    """The records that one worker's handler has sent since its last job."""

    def __init__(self) -> None:
        #: The batch and the index of each record.
        self.places: list[tuple[Batch, int]] = []
        self._is_collecting = True

    def add(self, place: tuple[Batch, int]) -> None:
        """Note a record. A task that a handler has started may outlive the worker."""
        if self._is_collecting:
            self.places.append(place)

    def add_runs(self, runs: Iterable[Run]) -> None:
        """Note the records of a ``send_many``."""
        for batch, first, positions in runs:
            for index in range(first, first + len(positions)):
                self.add((batch, index))

    def wait(self) -> None:
        """Wait for the records. Raises the first failure that the handler has not received."""
        places, self.places = self.places, []
        wait_for(_batches(places), None)
        _raise_unreported(places)

    async def wait_async(self) -> None:
        """Like ``wait``, on an event loop."""
        places, self.places = self.places, []
        for batch in _batches(places):
            if not batch.done:
                await settled(batch)
        _raise_unreported(places)

    def stop(self) -> None:
        """Forget the records, and ignore further ones."""
        self._is_collecting = False
        self.places = []


_current: ContextVar[HandlerSends | None] = ContextVar("handler sends", default=None)
#: Returns the sends of the running handler, or None outside of a handler.
current_sends = _current.get


@contextmanager
def collected_sends() -> Iterator[HandlerSends]:
    """Collect the records that are sent in the current context."""
    sends = HandlerSends()
    outer = _current.get()
    _current.set(sends)
    try:
        yield sends
    finally:
        sends.stop()
        _current.set(outer)  # A reset would fail if a coroutine is closed in another context.


def _batches(places: Iterable[tuple[Batch, int]]) -> list[Batch]:
    return list(dict.fromkeys(batch for batch, _ in places))


def _raise_unreported(places: Iterable[tuple[Batch, int]]) -> None:
    """The job's failure reports the errors, so that no flush raises them again."""
    first: MillstreamError | None = None
    claimed: dict[Batch, set[int]] = {}
    for batch, index in places:
        if batch.error is None:
            continue
        if batch not in claimed:
            claimed[batch] = set().union(*tuple(batch.claims.values()))
        if index not in claimed[batch]:
            error = batch.error_of(index)
            first = first or error
    if first is not None:
        raise first.with_traceback(None)
