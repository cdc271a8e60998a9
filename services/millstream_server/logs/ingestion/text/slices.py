"""Converts a slice of an upload to entries, on the event loop or in a worker. Does no I/O."""

import pickle
from itertools import groupby
from operator import attrgetter

from msgspec import Struct

from millstream_server.logs.entries.containers import Headers
from millstream_server.logs.entries.reader import EntryReader


class ConvertedSlice(Struct):
    """The entries that a slice completes."""

    #: Consecutive entries with the same headers: the headers, the values and the timestamps.
    runs: list[tuple[Headers, list[bytes], list[int]]]
    #: The number of times that an oversized entry has been split in the upload.
    splits: int
    #: The reader for the next slice. It stays pickled in the broker, since it may hold many lines.
    reader: bytes


def convert_slice(
    state: EntryReader | bytes, text: bytes, is_last: bool, now_ms: int
) -> ConvertedSlice:
    """Convert a slice with a new reader, or with the reader that the previous slice returned."""
    reader: EntryReader = pickle.loads(state) if isinstance(state, bytes) else state
    entries = reader.feed(text, now_ms)
    if is_last:
        entries += reader.finish(now_ms)
    runs = []
    for headers, group in groupby(entries, attrgetter("headers")):
        run = list(group)
        runs.append(
            (headers, [entry.value for entry in run], [entry.timestamp_ms for entry in run])
        )
    return ConvertedSlice(runs, reader.splits, b"" if is_last else pickle.dumps(reader))
