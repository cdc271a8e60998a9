"""Fits a pushed entry into records of a topic's ``max.message.bytes``. This module does no I/O."""

from collections.abc import Iterator

from millstream_server.logs.entries.lines import split_point
from millstream_server.logs.ingestion.loki.push import Entry, Pairs
from millstream_server.logs.ingestion.writer import Source
from millstream_server.logs.line.fine_time import NANOS_PER_MS
from millstream_server.logs.line.streams import DETECTED_LEVEL, PushedStream


def records_of(
    entry: Entry, stream: PushedStream, topic: str, bytes_max: int
) -> Iterator[tuple[Source, bytes]]:
    """Yield one record, or the pieces of an entry that is too large.

    Every piece repeats the headers, so they may take only half of a record. The largest metadata
    pairs follow as lines ``name=value`` if necessary. If the labels alone take more, the entry
    remains whole, and the writer rejects it.
    """

    def source_with(metadata: Pairs) -> Source:
        headers = stream.headers(entry.time_ns % NANOS_PER_MS, metadata)
        return Source.with_headers(topic, None, tuple(headers))

    source = source_with(entry.metadata)
    fits = source.shared_bytes + len(entry.line) <= bytes_max
    if fits or (free_bytes := bytes_max // 2 - source_with(()).shared_bytes) < 0:
        yield source, entry.line
        return
    lines, kept = [entry.line], []
    for pair in sorted(entry.metadata, key=lambda pair: sum(map(len, pair))):
        text = "=".join(pair).encode()
        # The level can take two headers.
        if (size := len(text) * (2 if pair[0] == DETECTED_LEVEL else 1)) <= free_bytes:
            kept.append(pair)
            free_bytes -= size
        else:
            lines.append(text)
    source = source_with(tuple(kept))
    for line in lines:
        start = 0
        while (end := start + bytes_max - source.shared_bytes) < len(line):
            end = split_point(line, start, end)
            yield source, line[start:end]
            start = end
        yield source, line[start:]
