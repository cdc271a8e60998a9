"""Reads a backup with plain JSON and pyarrow, without the code that restores it."""

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

import google_crc32c

from millstream.record import BatchHeader, decompress
from millstream.record.batch import ATTRIBUTE_TRANSACTIONAL
from millstream.record.compression import ZSTD
from millstream_protocol.v1 import group_record_pb2 as pb
from millstream_server.archive.manifests.format import decode_aborted
from tests.checker.stored_logs import Entry, decoded_batches, rows_of

_OBJECTS = ("data", "parquet", "outline", "index", "aborted")


@dataclass
class BackedUpLog:
    """The content of one partition manifest."""

    topic: str
    # The offsets that a restored cluster serves.
    offsets: range
    # True if the partition missed the cut.
    is_stale: bool
    is_deleted: bool
    # The committed records by offset, including trimmed ones.
    records: dict[int, Entry] = field(default_factory=dict)

    def newest(self) -> dict[bytes | None, Entry]:
        """Return the last record of each key."""
        return {record.key: record for record in self.records.values()}


@dataclass
class Backup:
    """The content of one point."""

    sequence: int
    cut_ms: int
    # By topic id and partition number.
    logs: dict[tuple[bytes, int], BackedUpLog] = field(default_factory=dict)
    # Every object that the point refers to.
    keys: set[str] = field(default_factory=set)

    def by_name(self) -> dict[tuple[str, int], BackedUpLog]:
        """Return the logs of the topics that existed at the cut."""
        return {(log.topic, key[1]): log for key, log in self.logs.items() if not log.is_deleted}

    def group_offsets(self, group_id: str) -> dict[tuple[str, int], int]:
        """Return the committed offsets of a group."""
        offsets = {}
        for log in self.logs.values():
            for record in log.newest().values() if log.topic == "__consumer_offsets" else ():
                key = pb.GroupRecordKey.FromString(record.key or b"").position
                read = self.logs.get((key.topic_id, key.partition))
                if read and key.group_id == group_id and record.value is not None:
                    position = pb.CommittedPositionValue.FromString(record.value)
                    offsets[read.topic, key.partition] = position.offset
        return offsets


class BackupReader:
    """Decodes each object only once."""

    def __init__(self, objects: Mapping[str, bytes]) -> None:
        self._objects = objects
        self._rows: dict[bytes, list[Entry]] = {}
        self._chunks: dict[bytes, list[tuple[BatchHeader, list[Entry]]]] = {}

    def read(self, key: str) -> Backup:
        """Return the content of a point. Raises ValueError for any defect."""
        point = json.loads(self._content(key))["point"]
        backup, root = Backup(point["sequence"], point["cut_ms"]), key.partition("/backups/")[0]
        for topic in point["topics"]:
            for own in topic.get("partitions", ()):
                log = BackedUpLog(
                    topic["name"],
                    range(own["log_start_offset"], own["end_offset"]),
                    is_stale="stale_since_ms" in own,
                    is_deleted=topic.get("deleted_ms") is not None,
                )
                folder = f"{root}/data/{topic['topic_id']}/partition={own['partition']}"
                log.records = {one.offset: one for one in self._records(folder, own, backup.keys)}
                backup.logs[bytes.fromhex(topic["topic_id"]), own["partition"]] = log
        return backup

    def _records(self, folder: str, partition: Any, keys: set[str]) -> Iterator[Entry]:
        def load(ref: Any) -> bytes:
            keys.add(key := f"{folder}/{ref['name']}")
            data = self._content(key)
            if (len(data), google_crc32c.value(data)) != (ref["size_bytes"], ref["crc32c"]):
                raise ValueError(f"{key} has another size or checksum")
            return data

        manifest = json.loads(load(partition["manifest"]))
        pages = [manifest, *(json.loads(load(span["page"])) for span in manifest["pages"])]
        kinds = ("segments", "chunks", "gaps")
        entries = [entry for page in pages for kind in kinds for entry in page.get(kind, ())]
        entries.sort(key=lambda entry: entry["base_offset"])
        spans = [(entry["base_offset"], entry["end_offset"]) for entry in entries]
        _check_coverage(folder, spans, partition["start_offset"], partition["end_offset"])
        undecided = [(*one, manifest["end_offset"]) for one in manifest["open_transactions"]]
        for entry in entries:
            files = {name: load(entry[name]) for name in _OBJECTS if entry.get(name)}
            if data := files.get("parquet"):
                yield from self._rows.get(data) or self._rows.setdefault(data, rows_of(data))
            elif data := files.get("data"):
                aborted = decode_aborted(files["aborted"]) if "aborted" in files else ()
                for header, records in self._batches(entry, data):
                    if _is_committed(header, [*aborted, *undecided]):
                        yield from records
            elif entry["end_offset"] > partition["log_start_offset"]:
                raise ValueError(f"{folder} has a gap above the log start offset")

    def _batches(self, chunk: Any, data: bytes) -> list[tuple[BatchHeader, list[Entry]]]:
        if data not in self._chunks:
            frames = decompress(ZSTD, data, chunk["record_bytes"])
            self._chunks[data] = list(decoded_batches(frames))
        spans = [(header.base_offset, header.next_offset) for header, _ in self._chunks[data]]
        _check_coverage(chunk["data"]["name"], spans, chunk["base_offset"], chunk["end_offset"])
        return self._chunks[data]

    def _content(self, key: str) -> bytes:
        if key not in self._objects:
            raise ValueError(f"{key} does not exist")
        return self._objects[key]


def _check_coverage(name: str, spans: list[tuple[int, int]], start: int, end: int) -> None:
    if [*(span[0] for span in spans), end] != [start, *(span[1] for span in spans)]:
        raise ValueError(f"{name} does not cover exactly the offsets {start} to {end}: {spans}")


def _is_committed(header: BatchHeader, aborted: list[tuple[int, int, int]]) -> bool:
    is_aborted = header.attributes & ATTRIBUTE_TRANSACTIONAL and any(
        producer_id == header.producer_id and first <= header.last_offset < marker
        for producer_id, first, marker in aborted
    )
    return not (header.is_control or is_aborted)
