"""Decides which of many lines match a filter, with as little parsing as possible.

The evaluation has two *passes* over the filter. The first uses only stored cells, headers and raw
bytes, and the second parses. Within a pass, cheap terms come first, and each term gets only the
lines that are still open. For ``status>=500 timeout``, the first pass finds the lines that spell
``timeout``, and the second pass extracts ``status`` from these lines only.
"""

from collections.abc import Callable

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.cells import Booleans, MatchVerdict
from millstream_server.logs.columns.table import FieldTable, Integers
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.bulk.spelling.words import (
    may_have_words,
    words_in_headers,
    words_in_spelling,
    words_in_valid_json,
)
from millstream_server.search.scan.filtering.conditions import (
    condition_by_bytes,
    condition_by_parsing,
)
from millstream_server.search.scan.filtering.line_block import (
    LineBlock,
    is_most,
    with_rows,
)
from millstream_server.search.terms.field_term import FieldTerm
from millstream_server.search.terms.operators import AllOf, AnyOf, Not
from millstream_server.search.terms.term import Term
from millstream_server.search.terms.words import Words

# A longer line may be nested too deeply, which a scan reports when it parses the line. Python's
# parser follows about 50,000 levels on a stack of 8 MiB.
_LINE_BYTES_MAX = 100_000


def decide_lines(
    term: Term,
    lines: ParsedLines,
    *,
    topic: str,
    read_keys: Callable[[], pa.Array],
    stored: FieldTable | None = None,
) -> MatchVerdict:
    """Return the results of ``term.matches``, except for a few lines that are left to the parser.

    ``read_keys`` returns the keys of the records as a binary array, which may have nulls. It is
    called only for a condition on ``key``. ``stored`` has the cells that need no parsing.
    """
    block = LineBlock(lines, topic, read_keys, stored or FieldTable(len(lines), {}))
    evaluation = _Evaluation(block.stored)
    is_wanted = lines.raw.sizes <= _LINE_BYTES_MAX
    verdict = evaluation.verdict(term, np.zeros(len(lines), bool))
    passes = [
        _Pass(block, _by_bytes, 1),
        _Pass(block, _by_parsing, block.parsed_lines_min),
    ]
    for current in passes:
        is_open = is_wanted & verdict.possible & ~verdict.certain
        if is_open.any():
            verdict = evaluation.verdict(term, is_open, current)
    return verdict


class _Pass:
    """Evaluates terms on copies of their open lines. Terms share a copy that suits them."""

    def __init__(
        self,
        block: LineBlock,
        decide: Callable[[Term, LineBlock], MatchVerdict],
        lines_min: int,
    ) -> None:
        self._block = block
        self._decide = decide
        self._lines_min = lines_min
        self._copies: list[tuple[Integers, LineBlock]] = []

    def refined(self, term: Term, known: MatchVerdict, rows: Integers) -> MatchVerdict:
        """Add the verdict about some open rows."""
        if len(rows) < self._lines_min:
            return known
        indexes, block = self._block_with(rows)
        certain, possible = self._decide(term, block)
        return with_rows(known, rows, MatchVerdict(certain[indexes], possible[indexes]))

    def _block_with(self, rows: Integers) -> tuple[Integers, LineBlock]:
        """Return the indexes of some rows in a block, and that block."""
        for own_rows, copy in reversed(self._copies):
            if is_most(len(rows), len(own_rows)):
                indexes = own_rows.searchsorted(rows)
                if np.array_equal(own_rows.take(indexes, mode="clip"), rows):
                    return indexes, copy
        # With many terms, the copies would together be larger than the original.
        copied_count = sum(len(own_rows) for own_rows, _ in self._copies)
        if is_most(len(rows), len(self._block)) or copied_count > len(self._block):
            return rows, self._block
        copy = self._block.take(rows)
        self._copies.append((rows, copy))
        return np.arange(len(rows)), copy


class _Evaluation:
    """Keeps what is known about each term without operators."""

    def __init__(self, stored: FieldTable) -> None:
        self._row_count = stored.row_count
        self._stored = stored
        self._known: dict[Term, MatchVerdict] = {}

    def verdict(
        self, term: Term, is_wanted: Booleans, current: _Pass | None = None
    ) -> MatchVerdict:
        """Return what is known about all rows, after a pass has examined the wanted ones."""
        if isinstance(term, Not):
            certain, possible = self.verdict(term.term, is_wanted, current)
            return MatchVerdict(~possible, ~certain)
        if isinstance(term, AllOf | AnyOf):
            return self._combined(term, is_wanted, current)
        known = self._known.get(term) or term.decide(self._stored)
        if current is not None:
            rows = np.flatnonzero(is_wanted & known.possible & ~known.certain)
            known = current.refined(term, known, rows)
        self._known[term] = known
        return known

    def _combined(
        self, term: AllOf | AnyOf, is_wanted: Booleans, current: _Pass | None
    ) -> MatchVerdict:
        needs_all = isinstance(term, AllOf)
        combine = np.logical_and if needs_all else np.logical_or
        certain = np.full(self._row_count, needs_all)
        possible = certain
        for part in sorted(term.terms, key=_cost):
            found = self.verdict(part, is_wanted & (possible if needs_all else ~certain), current)
            certain = combine(certain, found.certain)
            possible = combine(possible, found.possible)
        return MatchVerdict(certain, possible)


def _cost(term: Term) -> int:
    """Return a rank by which cheaper terms sort first."""
    if isinstance(term, Not):
        return _cost(term.term)
    if isinstance(term, AllOf | AnyOf):
        return max(map(_cost, term.terms))
    if isinstance(term, Words):
        return 1
    if not isinstance(term, FieldTerm):
        return 4
    if not term.field.is_in_record:
        return 0
    return 2 if term.field.is_only_found_by_name else 3


def _by_bytes(term: Term, block: LineBlock) -> MatchVerdict:
    if isinstance(term, Words):
        return _words_by_bytes(term, block.written)
    if isinstance(term, FieldTerm):
        return condition_by_bytes(term, block)
    # Loading LogQL and the log patterns would delay the first search of every worker.
    from millstream_server.search.scan.filtering.other_terms import other_by_bytes

    return other_by_bytes(term, block)


def _by_parsing(term: Term, block: LineBlock) -> MatchVerdict:
    """The verdict holds only for the lines that ``_by_bytes`` leaves open."""
    if isinstance(term, Words):
        return _words_by_parsing(term, block.written)
    if isinstance(term, FieldTerm):
        return condition_by_parsing(term, block)
    from millstream_server.search.scan.filtering.other_terms import other_by_parsing

    return other_by_parsing(term, block)


def _words_by_bytes(term: Words, block: LineBlock) -> MatchVerdict:
    """Decide the lines whose headers or spelling suffice."""
    in_headers = words_in_headers(term.sought, block.headers)
    known = MatchVerdict(in_headers, in_headers | may_have_words(term.sought, block.spelled))
    return block.refined(known, lambda rest: words_in_spelling(term.sought, rest.spelled))


def _words_by_parsing(term: Words, block: LineBlock) -> MatchVerdict:
    """Decide lines that ``_words_by_bytes`` has left open."""
    return words_in_valid_json(term.sought, block.spelled)
