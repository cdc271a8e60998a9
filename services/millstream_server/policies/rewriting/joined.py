"""Lets masks see a whole line that its sender has split. No I/O.

A producer keeps the pieces of a line in one batch, so the leader needs no state between appends.
Drops and samples have already decided about each piece alone. While the masks run, one row stands
for the whole line, and the other rows are empty. A masked line is split again into the same rows,
because a batch cannot gain offsets.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import groupby

import numpy as np

from millstream.logging.pieces import pieces_of, split_line, whole_line
from millstream.logging.split_ids import split_ids_in
from millstream.record.reserved_headers import SPLIT_HEADER
from millstream_server.logs.columns.cells import Booleans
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
        self._records = records
        self._pieces = {rows: [records.masked(row).value or b"" for row in rows] for rows in lines}
        # The row that stands for each line. A line has none if all its pieces are removed.
        self._heads: dict[range, int] = {}
        self._ids = {rows: split_ids_in(records.masked(rows[0]).text_headers()) for rows in lines}

    def join(self, is_kept: Booleans) -> None:
        """Move the text of each line into its first kept row. This includes the removed pieces,
        which may have the name of a secret that continues in a kept one."""
        for rows, pieces in self._pieces.items():
            if kept := [row for row in rows if is_kept[row]]:
                head = self._heads[rows] = kept[0]
                for row in kept:
                    value = whole_line(pieces, self._ids[rows]) if row == head else b""
                    self._records.replace(row, self._records.masked(row)._replace(value=value))

    def split_again(self, decided: DecidedRows) -> Booleans:
        """Split the masked lines, and extend each rejection to all pieces of its line. Returns the
        rows to store, without those that a shorter line no longer needs."""
        is_needed = np.ones(len(self._records), bool)
        for rows, head in self._heads.items():
            masked = self._records.masked(head)
            pieces = self._pieces[rows]
            changed, new_pieces = _replacement(masked.value or b"", pieces, self._ids[rows])
            values = [*pieces[: changed.start], *new_pieces]
            values += [b""] * (changed.stop - len(values)) + pieces[changed.stop :]
            for row, value in zip(rows, values, strict=True):
                self._records.replace(row, masked._replace(value=value))
            is_needed[rows[changed][len(new_pieces) :]] = False
            _extend_decision(decided, rows, head, rows[changed])
        return decided.is_kept & is_needed


def _extend_decision(decided: DecidedRows, rows: range, head: int, changed: range) -> None:
    """Count a mask once for a line, and reject all its pieces or none. The changed pieces have
    lost their boundaries, so they are all kept unless a drop has removed each of them."""
    is_kept = decided.is_kept
    is_any_kept = is_kept[changed].any()
    others = [
        row for row in rows if row != head and (is_kept[row] or (is_any_kept and row in changed))
    ]
    is_kept[others] = True
    for is_counted in (*decided.affected.values(), *decided.passed.values()):
        is_counted[others] = False
    for name, is_rejected in decided.rejected.items():
        if is_rejected[head]:
            is_rejected[rows] = True
            is_kept[rows] = False
            parts = decided.binary_parts[name]
            parts |= dict.fromkeys(rows, parts[head])
            for is_counted in (*decided.affected.values(), *decided.passed.values()):
                is_counted[rows] = False


def _replacement(line: bytes, pieces: list[bytes], ids: list[str]) -> tuple[slice, list[bytes]]:
    """Return the pieces that differ in a masked line, and the pieces that replace them."""
    sent = whole_line(pieces, ids)
    if sent == b"".join(pieces):
        changed, text = _changed_part(line, pieces)
        return changed, _like_pieces(partial(pieces_of, text), len(text), pieces[changed])
    if line == sent:
        return slice(0, 0), []
    # A mask may move the cuts of shortened JSON, so every piece is replaced.
    split = partial(split_line, line, split_id=ids[-1])
    return slice(0, len(pieces)), _like_pieces(split, len(line), pieces)


def _changed_part(line: bytes, pieces: list[bytes]) -> tuple[slice, bytes]:
    """Return the pieces between a masked line's unchanged ends, and the text that replaces them.
    The slice has at least one piece."""
    first, stop = 0, len(pieces)
    start, end = 0, len(line)
    while stop - first > 1 and line.startswith(pieces[first], start):
        start += len(pieces[first])
        first += 1
    while stop - first > 1 and line.endswith(pieces[stop - 1], start, end):
        stop -= 1
        end -= len(pieces[stop])
    return slice(first, stop), line[start:end]


def _like_pieces(
    split: Callable[[int], Iterable[bytes]], line_bytes: int, pieces: list[bytes]
) -> list[bytes]:
    """Split a line into no more pieces than before, which are larger only if they must be."""
    bytes_max = max(1, *map(len, pieces), line_bytes // len(pieces))
    while len(result := list(split(bytes_max))) > len(pieces):
        bytes_max += 1 + bytes_max // 16
    return result
