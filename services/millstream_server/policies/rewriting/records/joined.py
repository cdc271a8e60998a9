"""Lets policies see a whole line that its sender has split. No I/O.

A producer keeps the pieces of a line in one batch, so the leader needs no state between appends.
The first piece's row stands for the whole line, and the other rows are empty meanwhile. A masked
line is split again into the same rows, because a batch cannot gain offsets.
"""

from collections.abc import Iterator, Sequence
from itertools import groupby

import numpy as np

from millstream.record.reserved_headers import SPLIT_HEADER
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.fields.split_lines import pieces_of, split_ids_in
from millstream_server.policies.rewriting.decisions import DecidedRows
from millstream_server.policies.rewriting.records.listed import ListedRecords, records_in
from millstream_server.sealing.rows.decoding import DecodedBatch


def split_lines_in(batch: DecodedBatch) -> Iterator[range]:
    """Yield the rows of each line that has several pieces in a batch."""
    if SPLIT_HEADER.encode() not in batch.header_names.data:
        return
    start = batch.header.base_offset
    runs = groupby(records_in(batch), lambda each: (each.key, each.headers, each.value is None))
    for _, same in runs:
        first, *others = same
        rows = range(start, start + 1 + len(others))
        if others and first.value is not None and split_ids_in(first.text_headers()):
            yield rows
        start = rows.stop


class JoinedLines:
    """The split lines among the records of a task."""

    def __init__(self, records: ListedRecords, lines: Sequence[range]) -> None:
        """Move the text of each line into its first row. No policy may have read the records."""
        self._records = records
        self._pieces = {rows: list(map(records.masked_value, rows)) for rows in lines}
        for rows, pieces in self._pieces.items():
            for row in rows:
                value = b"".join(pieces) if row == rows.start else b""
                records.replace_value(row, value, as_sent=True)

    def split_again(self, decided: DecidedRows) -> Booleans:
        """Extend the decision about each line to all its pieces, and split the masked lines.
        Returns the rows to store, without those that a shorter line no longer needs."""
        is_needed = np.ones(len(self._records), bool)
        for rows, pieces in self._pieces.items():
            _extend_decision(decided, rows)
            line = self._records.masked_value(rows.start)
            stored = pieces if line == b"".join(pieces) else _like_pieces(line, pieces)
            for row, value in zip(rows, stored, strict=False):
                self._records.replace_value(row, value, as_sent=False)
            is_needed[rows.start + len(stored) : rows.stop] = False
        return decided.is_kept & is_needed


def _extend_decision(decided: DecidedRows, rows: range) -> None:
    """Keep, remove or reject the pieces of a line together, and count a change once."""
    others = slice(rows.start + 1, rows.stop)
    decided.is_kept[others] = decided.is_kept[rows.start]
    for is_counted in (*decided.affected.values(), *decided.passed.values()):
        is_counted[others] = False
    for name, is_rejected in decided.rejected.items():
        is_rejected[others] = is_rejected[rows.start]
        if is_rejected[rows.start]:
            parts = decided.binary_parts[name]
            parts |= dict.fromkeys(rows, parts[rows.start])


def _like_pieces(line: bytes, pieces: list[bytes]) -> list[bytes]:
    """Split a line into no more pieces than before, which are larger only if they must be."""
    bytes_max = max(1, *map(len, pieces), len(line) // len(pieces))
    while len(result := list(pieces_of(line, bytes_max))) > len(pieces):
        bytes_max += 1 + bytes_max // 16
    return result
