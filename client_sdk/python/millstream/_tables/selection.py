"""The records of a topic that a table has. No I/O."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from millstream._errors import InvalidRequestError

Offsets = range | Mapping[int, range]

_ALL = range(2**63 - 1)


@dataclass(frozen=True)
class Selection:
    """The arguments of ``read_table``, after they have been checked."""

    since_ms: int | None
    until_ms: int | None
    #: The offsets of each selected partition.
    offsets: Mapping[int, range]

    def matches(self, batch: Any) -> Any:
        """Return a NumPy boolean for each record of a batch, which has one partition."""
        wanted = self.offsets.get(batch["partition"][0].as_py(), range(0))
        offsets, times_ms = batch["offset"].to_numpy(), batch["timestamp"].cast("int64").to_numpy()
        matches = (offsets >= wanted.start) & (offsets < min(wanted.stop, _ALL.stop))
        if self.since_ms is not None:
            matches &= times_ms >= self.since_ms
        if self.until_ms is not None:
            matches &= times_ms < self.until_ms
        return matches


def offsets_by_partition(
    partition_count: int, partitions: Iterable[int] | None, offsets: Offsets | None
) -> dict[int, range]:
    """Return the selected offsets of each selected partition. Raises InvalidRequestError."""
    if not isinstance(partitions, Iterable | None):
        raise InvalidRequestError(f"partitions must be a list of numbers, not {partitions!r}")
    chosen: dict[int, Any]
    if isinstance(offsets, Mapping):
        if partitions is not None:
            raise InvalidRequestError("offsets names the partitions, so omit partitions")
        chosen = dict(offsets)
    else:
        numbers = range(partition_count) if partitions is None else partitions
        chosen = dict.fromkeys(numbers, _ALL if offsets is None else offsets)
    for number, wanted in chosen.items():
        if number not in range(partition_count):
            raise InvalidRequestError(
                f"the topic has the partitions 0 to {partition_count - 1}, not {number!r}"
            )
        if not isinstance(wanted, range) or wanted.step != 1 or not 0 <= wanted.start < _ALL.stop:
            raise InvalidRequestError(f"offsets must be such as range(100, 200), not {wanted!r}")
    return {int(number): chosen[number] for number in sorted(chosen)}
