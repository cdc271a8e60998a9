"""Reads an archive as another program would, with plain JSON and pyarrow."""

import json
import re
from collections.abc import Callable, Iterable, Iterator
from typing import Any

import google_crc32c

from tests.checker.stored_logs import MARKER, Entry, entries_of, rows_of

_OF_TOPIC = re.compile("/(data|topics)/")
_SEGMENT_OBJECTS = ("parquet", "outline", "index", "aborted")


def published_head(keys: Iterable[str], topic_id: bytes, partition: int) -> str | None:
    """Return the key of the head that an SQL engine uses."""
    folder = f"/{topic_id.hex()}-{partition}/"
    return max((key for key in keys if folder in key and key.endswith(".head.json")), default=None)


class Manifest:
    """One version of a partition's manifest. Its methods raise ValueError for any defect."""

    def __init__(self, head_key: str, read: Callable[[str], bytes | None]) -> None:
        """``head_key`` names a head or its published copy. ``read`` returns None for a missing
        object."""
        self._read = read
        self.head = head = json.loads(self._content(head_key))
        root = head_key.rsplit("/", 4)[0]
        self._folder = f"{root}/data/{head['topic_id']}/partition={head['partition']}"
        pages = [span["page"] for span in head["pages"]]
        documents = [*(json.loads(self._verified(page)) for page in pages), head]
        self.segments = [segment for document in documents for segment in document["segments"]]
        starts = [*(segment["base_offset"] for segment in self.segments), head["end_offset"]]
        ends = [head["start_offset"], *(segment["end_offset"] for segment in self.segments)]
        if starts != ends:
            raise ValueError(f"{head_key} has a gap or an overlap: {starts} after {ends}")
        references = [*pages, *(ref for segment in self.segments for ref in _references(segment))]
        # Every object that a reader of this version may need.
        self.keys = {head_key, *(f"{self._folder}/{ref['name']}" for ref in references)}
        self.unpublished_key = f"{self._folder}/{head['name']}"

    def entries(self, segment: Any, erased: Callable[[int], bool] = lambda _: False) -> list[Entry]:
        """Verify the objects of a segment, and return the content of each of its offsets.
        ``erased`` tells whether an offset may lack a record."""
        files = {ref["name"]: self._verified(ref) for ref in _references(segment)}
        name = segment["outline"]["name"]
        offsets = range(segment["base_offset"], segment["end_offset"])
        # The outline of a segment that was cut keeps the markers below it.
        entries = [
            entry
            for entry in entries_of(name, list(files), files.__getitem__)
            if entry.offset >= offsets.start or not entry.value.startswith(MARKER)
        ]
        found = [entry.offset for entry in entries]
        holes = set(filter(erased, set(offsets).difference(found)))
        if found != [offset for offset in offsets if offset not in holes]:
            raise ValueError(f"{name} does not have exactly the offsets in {offsets}")
        rows = self.rows(segment)
        if len(set(rows) & set(entries)) != len(rows):
            raise ValueError(f"{name} has duplicate rows, or rows outside {offsets}")
        return entries

    def rows(self, segment: Any) -> list[Entry]:
        """Return the records that an SQL engine finds in a segment."""
        return rows_of(self._verified(segment["parquet"]))

    def row_offsets(self) -> list[int]:
        """Return the offsets of all records that an SQL engine finds."""
        return [row.offset for segment in self.segments for row in self.rows(segment)]

    def _verified(self, reference: Any) -> bytes:
        data = self._content(f"{self._folder}/{reference['name']}")
        if (len(data), google_crc32c.value(data)) != (reference["size_bytes"], reference["crc32c"]):
            raise ValueError(f"{reference['name']} has another size or checksum")
        return data

    def _content(self, key: str) -> bytes:
        data = self._read(key)
        if data is None:
            raise ValueError(f"{key} does not exist")
        return data


def _references(segment: Any) -> Iterator[Any]:
    return filter(None, map(segment.get, _SEGMENT_OBJECTS))


def garbage(keys: Iterable[str], published: Iterable[Manifest]) -> list[str]:
    """Return the objects of topics that none of these manifests needs."""
    needed = {key for manifest in published for key in (*manifest.keys, manifest.unpublished_key)}
    return sorted(key for key in keys if key not in needed and _OF_TOPIC.search(key))
