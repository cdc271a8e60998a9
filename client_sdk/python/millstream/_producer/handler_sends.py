"""Collects the records that the handler of a job sends, from any producer.

A job is accepted only once these records are acknowledged. Otherwise a failed delivery, or a crash
while the records are buffered, would lose the job's result. The records of a transaction are left
out, because its commit reports their failures, and a handler may abort it and begin another.
"""

from collections.abc import Callable, Container, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from millstream._errors import MillstreamError
from millstream._producer.batch import Batch
from millstream._producer.receipt import Run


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

    def when_done(self, finish: Callable[[MillstreamError | None], None]) -> None:
        """Take the records of a handler that has returned. Once all are done, call ``finish`` with
        the first failure that the handler has not received. Any thread may make that call."""
        places, self.places = self.places, []
        # The handler cannot have received a later failure, even if a callback will.
        late = dict.fromkeys(batch for batch, _ in places if not batch.done)
        if not late:
            finish(_first_unreported(places, late))
            return
        pending, once = set(late), {"finish": finish}

        def note_done(batch: Batch) -> None:
            pending.discard(batch)
            if not pending and (call := once.pop("finish", None)) is not None:
                call(_first_unreported(places, late))

        for batch in late:
            batch.add_waiter(note_done)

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


def _first_unreported(
    places: Iterable[tuple[Batch, int]], late: Container[Batch]
) -> MillstreamError | None:
    """The job's failure reports the errors, so that no flush raises them again."""
    first: MillstreamError | None = None
    claimed: dict[Batch, set[int]] = {}
    for batch, index in places:
        if batch.error is None:
            continue
        if batch not in claimed:
            claimed[batch] = set() if batch in late else set().union(*tuple(batch.claims.values()))
        if index not in claimed[batch]:
            error = batch.error_of(index)
            first = first or error
    return first
