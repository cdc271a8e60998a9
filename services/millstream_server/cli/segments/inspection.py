"""Checks a segment file offline, batch by batch. Pure.

Checks the format of each batch, both checksums, the order of the offsets and, optionally, that the
payload can be decompressed and has as many records as the header says.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from millstream.record import (
    BatchHeader,
    Columns,
    CorruptBatchError,
    CorruptRecordsError,
    DecompressionError,
    UnsupportedCodecError,
    parse_header,
    verify_batch,
)
from millstream.record.batch import read_frame
from millstream_server.storage.batches.payloads import columns_of, uncompressed


@dataclass(frozen=True)
class InspectedBatch:
    """A batch of a segment file, or the unreadable rest of the file."""

    # Start and end of its frame in the file, bytes.
    position: int
    end: int
    # None: nothing after ``position`` can be read.
    header: BatchHeader | None
    # What is wrong; empty if nothing is.
    problem: str = ""
    # None unless the payload was decoded.
    records: Columns | None = None


def inspect_segment(
    data: memoryview, *, decode: bool, gaps_allowed: bool = False, first_offset: int | None = None
) -> Iterator[InspectedBatch]:
    """Yield every batch. ``decode``: decode the payloads too. ``gaps_allowed``: offsets may be
    missing after compaction. ``first_offset``: the offset in the file's name. Stops at the first
    unreadable position, because the start of the next batch is unknown then."""
    position = 0
    expected = first_offset
    while position < len(data):
        try:
            frame = read_frame(data, position, len(data))
            header = parse_header(data, frame.batch_start, frame.end)
        except CorruptBatchError as error:
            rest = len(data) - position
            yield InspectedBatch(
                position, len(data), None, f"{error}; the last {rest} bytes cannot be read"
            )
            return
        batch = bytes(data[frame.batch_start : frame.end])
        problem = _order_problem(header, expected, gaps_allowed)
        records: Columns | None = None
        try:
            verify_batch(batch, header)
            if decode:
                records = columns_of(uncompressed(batch, header), header)
        except (
            CorruptBatchError,
            CorruptRecordsError,
            DecompressionError,
            UnsupportedCodecError,
        ) as error:
            problem = str(error)
        yield InspectedBatch(position, frame.end, header, problem, records)
        position, expected = frame.end, header.next_offset


def _order_problem(header: BatchHeader, expected: int | None, gaps_allowed: bool) -> str:
    if expected is None or header.base_offset == expected:
        return ""
    if header.base_offset < expected:
        return f"offset {header.base_offset} comes after offset {expected - 1}"
    if gaps_allowed:
        return ""
    return f"offsets {expected} to {header.base_offset - 1} are missing"
