"""Brokers whose logs are lists of records."""

from dataclasses import dataclass, field

# Leader epoch and a number that no other record has.
Record = tuple[int, int]


@dataclass
class Broker:
    """A broker's process and disk."""

    node_id: int
    running: bool = True
    healthy: bool = True
    log: list[Record] = field(default_factory=list)
    # The number of records that survive a power failure.
    synced: int = 0
    directory: int = 0
    incarnation: int = 0
    # The state that the log directory stores.
    epoch: int = 0
    clean: bool = False
    # Leader epoch under which the log was last a prefix of the leader's.
    followed_epoch: int = -1


def end_of(log: list[Record]) -> tuple[int, int]:
    """Return the last record's leader epoch and the log's length, by which logs are compared."""
    return (log[-1][0] if log else 0), len(log)


def common_length(one: list[Record], other: list[Record]) -> int:
    """Return the length of the common prefix of two logs."""
    for length, (left, right) in enumerate(zip(one, other, strict=False)):
        if left != right:
            return length
    return min(len(one), len(other))
