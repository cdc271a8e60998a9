"""Compares a restored cluster with the history of the original. This module does no I/O."""

from collections import defaultdict
from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from tests.checker.history import History, Key, Outcome, Value
from tests.checker.schemas import SeenVersion

#: The committed values by partition and offset.
type Records = Mapping[Key, Mapping[int, Value]]


@dataclass(frozen=True)
class Restored:
    """The content of a restored cluster."""

    # The backup promises everything that was acknowledged before this time of the history.
    cut_at: float
    records: Records
    ends: Mapping[Key, int]
    # By group and partition.
    offsets: Mapping[tuple[Hashable, Key], int]
    schemas: Sequence[SeenVersion] = ()


def restore_anomalies(history: History, restored: Restored) -> Iterator[tuple[str, str]]:
    """Yield the name and the details of each anomaly in the partitions that both have. The
    history must include a read of all their records."""
    original: dict[Key, dict[int, Value]] = defaultdict(dict)
    for poll in history.polls:
        for key in poll.reads.keys() & restored.records.keys():
            original[key].update(poll.reads[key])
    for key, records in original.items():
        for offset, value in restored.records[key].items() - records.items():
            yield "restored-unknown", f"{value} at {key}, offset {offset}"
    values = {key: set(records.values()) for key, records in restored.records.items()}
    for send in history.sends:
        if send.outcome is Outcome.OK and send.key in values and send.value not in values[send.key]:
            is_inside = send.offset is not None and send.offset < restored.ends[send.key]
            # A transaction that was open at the cut leaves a gap.
            if send.completed_at < restored.cut_at or (is_inside and not send.transactional):
                yield "not-restored", f"{send.value} at {send.key}, offset {send.offset}"
    for one in history.transactions:
        parts = {send.value in values[send.key] for send in one.sends if send.key in values}
        # Otherwise, another transaction may have committed the same offsets.
        if True in parts or one.outcome is Outcome.OK:
            for key, reads in one.reads.items():
                committed = restored.offsets.get((history.groups[one.process], key), 0)
                parts.update(offset < committed for offset, _ in reads)
        if len(parts) > 1:
            yield "restored-partly", str(one)
    for (group, key), offset in restored.offsets.items():
        if offset > restored.ends[key]:
            yield "restored-offset-past-end", f"{group} at {key}, offset {offset}"
