"""Compares the replicas of a partition up to the lowest log end offset: byte for byte, or record by
record if any of them has sealed or archived segments."""

import re
import struct
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from millstream.record import iterate_frames, parse_header
from millstream.record.batch import BROKER_BYTES
from tests.checker.stored_logs import Entry, entries_of, segments_in_use

# The fields that differ between replicas: header_crc (a tag and four bytes) and the synced end
# offset (a tag and eight bytes).
_OWN_BYTES = 1 + 4 + 1 + 8
assert _OWN_BYTES < BROKER_BYTES


class ReplicaFiles:
    """The logs of one partition on one stopped broker."""

    def __init__(self, data_folder: Path, topic_id: bytes, partition: int) -> None:
        folders = sorted(data_folder.rglob(f"{topic_id.hex()}-{partition}"))
        self.folder = folders[0] if folders else None
        self._names = [path.name for path in self.folder.iterdir()] if self.folder else []

    @property
    def sealed_count(self) -> int:
        """The number of sealed segments."""
        return sum(name.endswith(".outline") for name in self._names)

    @property
    def start_offset(self) -> int:
        """The first offset on this disk."""
        return min(
            (int(re.split("[-.]", name)[0]) for name in segments_in_use(self._names)), default=0
        )

    def records(self, archived: Sequence[Entry]) -> Iterator[tuple[int, int, bytes]]:
        """Like ``batches``, but yield each record and each marker, including evicted ones."""
        yield from map(_as_batch, archived[: self.start_offset])
        for name in segments_in_use(self._names):
            yield from map(_as_batch, entries_of(name, self._names, self._read))

    def _read(self, name: str) -> bytes:
        assert self.folder is not None
        return (self.folder / name).read_bytes()

    def batches(self) -> Iterator[tuple[int, int, bytes]]:
        """Yield the base offset, the next offset and the bytes of each batch, without the fields
        that differ between replicas. Raises ValueError for an unreadable batch."""
        for data in map(self._read, segments_in_use(self._names)):
            for frame in iterate_frames(data):
                header = parse_header(data, frame.batch_start, frame.end)
                own_end = frame.batch_start + _OWN_BYTES
                yield header.base_offset, header.next_offset, data[own_end : frame.end]


def _as_batch(entry: Entry) -> tuple[int, int, bytes]:
    return entry.offset, entry.offset + 1, repr(tuple(entry)).encode()


def compare(
    data_folders: Mapping[str, Path],
    topic_id: bytes,
    partition: int,
    acknowledged_end: int,
    archived: Sequence[Entry] = (),
) -> tuple[int, list[str]]:
    """Compare all replicas of a partition, and return the number of bytes compared and the problems
    found. Every replica must reach ``acknowledged_end``, the offset after the last acknowledged
    record, and agree with ``archived``, which begins at offset 0."""
    problems: list[str] = []
    logs = {"the archive": list(map(_as_batch, archived))} if archived else {}
    replicas = {
        name: ReplicaFiles(path, topic_id, partition) for name, path in data_folders.items()
    }
    is_sealed = archived or any(files.sealed_count for files in replicas.values())
    unit = "record" if is_sealed else "batch"
    for broker, files in replicas.items():
        try:
            logs[broker] = list(files.records(archived) if is_sealed else files.batches())
        except (ValueError, struct.error) as error:
            problems.append(f"{broker}: {error}")
            continue
        end = logs[broker][-1][1] if logs[broker] else 0
        if end < acknowledged_end:
            problems.append(f"{broker} ends at {end}, acknowledged up to {acknowledged_end}")
    compared = 0
    if len(logs) > 1:
        first, *others = logs
        for other in others:
            for one, two in zip(logs[first], logs[other], strict=False):
                if one != two:
                    problems.append(f"{first} and {other} differ in the {unit} at {one[0]}")
                    break
                compared += len(one[2])
    return compared, problems
