"""Decides in which order the fetches of one connection read their partitions.

A full response leaves out the remaining partitions. Clients cannot be relied on to change their
order: librdkafka expects 50 MiB to fit, and others leave the rotation to a fetch session (KIP-227).
Partitions that were left out therefore come first in the next fetch, so every partition advances.
Dividing each response among all partitions would need more and smaller reads. No I/O.
"""

from collections.abc import Iterable, Mapping, Sequence
from weakref import WeakKeyDictionary


class FetchOrder[Partition]:
    """A queue of the partitions that compete for full responses. It is usually empty."""

    def __init__(self) -> None:
        # A client may omit a partition from some requests, so it stays until it is read. The keys
        # are weak, because a connection can outlast many topics.
        self._queue: WeakKeyDictionary[Partition, None] | None = None

    def arranged[T](self, wanted: Mapping[Partition, T]) -> Iterable[T]:
        """Return the values of the queued partitions in their order, and then the others."""
        if self._queue is None:
            return wanted.values()
        first = {partition: wanted[partition] for partition in self._queue if partition in wanted}
        return {**first, **wanted}.values()

    def note_response(self, served: Sequence[Partition], left_out: Sequence[Partition]) -> None:
        """Move the served partitions to the end of the queue, or remove them if all did fit."""
        if self._queue is None and not left_out:
            return
        queue = dict.fromkeys([*(self._queue or ()), *left_out])
        for partition in served:
            queue.pop(partition, None)
            if left_out:
                queue[partition] = None
        self._queue = WeakKeyDictionary(queue) if queue else None
