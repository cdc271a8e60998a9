"""Records as columns, the form in which commands filter and print them."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import compress, groupby, repeat
from operator import itemgetter
from typing import Any, NamedTuple

Headers = Sequence[tuple[str, bytes | None]]


class RecordColumns(NamedTuple):
    """At least one record of a partition, with the fields of the SDK's ``ConsumerBatch``."""

    topic: str
    partition: int
    leader_epoch: int
    offsets: Sequence[int]
    timestamps_ms: Sequence[int]
    # Each of the following columns may be None if no record has an entry in it.
    keys: Sequence[bytes | None] | None
    values: Sequence[bytes | None] | None
    headers: Sequence[Headers] | None

    def select(self, wanted: Sequence[bool]) -> "list[RecordColumns]":
        """Return the records whose entry in ``wanted`` is True, as a list of at most one batch.
        Records beyond the length of ``wanted`` are left out."""
        if len(wanted) >= len(self.offsets) and all(wanted):
            return [self]
        if not any(wanted):
            return []
        columns: list[Any] = [column and list(compress(column, wanted)) for column in self[3:]]
        return [RecordColumns(self.topic, self.partition, self.leader_epoch, *columns)]

    def rows(self) -> Iterator[tuple[Any, ...]]:
        """Return a tuple for each record, with the fields of the SDK's ``ConsumerRecord``."""
        return zip(
            repeat(self.topic),
            repeat(self.partition),
            self.offsets,
            self.timestamps_ms,
            self.keys or repeat(None),
            self.values or repeat(None),
            self.headers or repeat(()),
            repeat(self.leader_epoch),
            strict=False,
        )


def columns_of(rows: Iterable[tuple[Any, ...]]) -> list[RecordColumns]:
    """Convert tuples with the fields of the SDK's ``ConsumerRecord`` to batches, in order."""
    batches = []
    for (topic, partition, leader_epoch), run in groupby(rows, itemgetter(0, 1, 7)):
        _, _, offsets, timestamps_ms, keys, values, headers, _ = zip(*run, strict=True)
        batches.append(
            RecordColumns(
                topic, partition, leader_epoch, offsets, timestamps_ms, keys, values, headers
            )
        )
    return batches
