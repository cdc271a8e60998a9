"""Divides an upload into slices, each of which is converted in one step. Does no I/O.

The event loop cannot interrupt a step, and a text may have a line in every byte, so a slice is
small. Several slices are merged if they have few lines, because the reader then takes those in
bulk. The reader looks ahead only within one slice: for the first time of a source, for the meaning
of a date, and for a stack trace in envelopes. Slices that need this are never merged, so
merging changes no entry.
"""

from collections.abc import Iterator

from millstream_server.logs.entries.envelopes import has_enveloped_trace
from millstream_server.logs.entries.reader import EntryReader, TextEntry
from millstream_server.logs.entries.time_conventions import has_ambiguous_time

_SLICE_BYTES = 2 * 1024
_MERGED_BYTES = 16 * _SLICE_BYTES
_MERGED_LINES_MAX = 1024


def entries_by_slice(
    reader: EntryReader, text: bytes | bytearray, now_ms: int
) -> Iterator[list[TextEntry]]:
    """Yield the entries that each slice completes."""
    start = 0
    while start < len(text):
        end = min(start + _MERGED_BYTES, len(text))
        may_merge = end - start > _SLICE_BYTES and _may_merge(text, start, end)
        while start < end:
            size = end - start if may_merge and reader.timed_count else _SLICE_BYTES
            yield reader.feed(bytes(text[start : start + size]), now_ms)
            start += size
    yield reader.finish(now_ms)


def _may_merge(text: bytes | bytearray, start: int, end: int) -> bool:
    line_start = text.rfind(b"\n", max(0, start - _MERGED_BYTES), start) + 1
    if start and not line_start:  # A long line may be split, at a place that depends on the slices.
        return False
    lines = text[line_start:end].decode(errors="replace")
    if lines.count("\n") > _MERGED_LINES_MAX or "\0" in lines:  # Zeros indicate UTF-16.
        return False
    return not (has_ambiguous_time(lines) or has_enveloped_trace(lines))
