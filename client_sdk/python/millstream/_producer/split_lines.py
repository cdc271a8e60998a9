"""Finds the pieces of a long log line among the records of a call, which must share a batch.

The leader applies a topic's masks to one batch at a time, and could miss a secret that is spread
over two of them. The pieces of a line follow each other, and have the same headers.
"""

from collections.abc import Sequence

from millstream.record.columns import RecordHeaders
from millstream.record.reserved_headers import SPLIT_HEADER
from millstream.shared.limits import RECORD_BYTES_MAX

#: Larger pieces could exceed the limit of a batch together.
PIECES_BYTES_MAX = RECORD_BYTES_MAX - 1024 * 1024


def line_end(headers: Sequence[RecordHeaders], index: int) -> int:
    """Return the index after a record, and after the further pieces of its line."""
    end = index + 1
    while _continues_line(headers, end):
        end += 1
    return end


def line_start(headers: Sequence[RecordHeaders], index: int, first: int) -> int:
    """Return the index of the first piece of a record's line, but at least ``first``."""
    while index > first and _continues_line(headers, index):
        index -= 1
    return index


def _continues_line(headers: Sequence[RecordHeaders], index: int) -> bool:
    if index >= len(headers):
        return False
    own = headers[index]
    return any(name == SPLIT_HEADER for name, _ in own) and own == headers[index - 1]
