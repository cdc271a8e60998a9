"""Compares the records, topic settings and group offsets of two clusters. This module does no I/O.

Each function returns the differences as sentences, and no sentence if there is no difference.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, fields
from typing import NamedTuple


class Partition(NamedTuple):
    topic: str
    number: int

    def __str__(self) -> str:
        return f"{self.topic}:{self.number}"


@dataclass(frozen=True)
class Record:
    """A record is equal to its copy, although their offsets may differ."""

    offset: int = field(compare=False)
    key: bytes | None
    value: bytes | None
    headers: tuple[tuple[str, bytes | None], ...]
    timestamp: int


Logs = Mapping[Partition, Sequence[Record]]
Offsets = Mapping[Partition, int]
# The settings that each topic sets itself.
Settings = Mapping[str, Mapping[str, str]]


def record_differences(source: Logs, target: Logs) -> list[str]:
    """Compare the partitions, and the content and order of the records in each."""
    found = []
    for partition in sorted(source.keys() | target.keys()):
        if partition not in target:
            found.append(f"{partition} is missing in the target")
        elif partition not in source:
            found.append(f"{partition} exists only in the target")
        elif difference := _log_difference(source[partition], target[partition]):
            found.append(f"{partition}: {difference}")
    return found


def _log_difference(source: Sequence[Record], target: Sequence[Record]) -> str:
    pairs = [(one, copy) for one, copy in zip(source, target, strict=False) if one != copy]
    missing, extra = Counter(source) - Counter(target), Counter(target) - Counter(source)
    if missing and len(source) == len(target):
        one, copy = pairs[0]
        names = [part.name for part in fields(Record) if part.compare]
        changed = ", ".join(name for name in names if getattr(one, name) != getattr(copy, name))
        return f"the record at source offset {one.offset} differs in {changed}"
    if missing:
        return f"{missing.total()} missing, first at source offset {next(iter(missing)).offset}"
    if extra:
        return f"{extra.total()} too many, first at target offset {next(iter(extra)).offset}"
    if pairs:
        return f"the order differs from source offset {pairs[0][0].offset} on"
    return ""


def setting_differences(source: Settings, target: Settings, left_out: Collection[str]) -> list[str]:
    """Compare the settings of the source's topics. The target must not have those in
    ``left_out``."""
    found = []
    for topic, settings in sorted(source.items()):
        expected = {name: value for name, value in settings.items() if name not in left_out}
        actual = target.get(topic, {})
        found += (
            f"{topic}: {name} is {actual.get(name, 'unset')} in the target, "
            f"but should be {expected.get(name, 'unset')}"
            for name in sorted(expected.keys() | actual.keys())
            if expected.get(name) != actual.get(name)
        )
    return found


@dataclass
class Translation:
    """The effect of a group's translated offsets."""

    # The number of records that the group has read in the source, and reads again in the target.
    read_again: int = 0
    # The number of partitions without an offset in the target, which are read from the start.
    untranslated: int = 0
    differences: list[str] = field(default_factory=list)


def translation(source: Logs, target: Logs, committed: Offsets, translated: Offsets) -> Translation:
    """Compare a group's offsets by the number of records before them. The logs must be equal."""
    result = Translation()
    for partition in sorted(committed.keys() | translated.keys()):
        read = _records_before(source[partition], committed.get(partition, 0))
        offset = translated.get(partition, 0)
        passed = _records_before(target[partition], offset)
        end = target[partition][-1].offset + 1 if target[partition] else 0
        result.untranslated += partition not in translated
        if offset > end:
            # The group would skip the records that are written next, or reset its position.
            result.differences.append(f"{partition}: offset {offset} is beyond the end, {end}")
        elif passed > read:
            result.differences.append(f"{partition}: offset {offset} skips {passed - read} records")
        else:
            result.read_again += read - passed
    return result


def _records_before(log: Sequence[Record], offset: int) -> int:
    return bisect_left(log, offset, key=lambda record: record.offset)
