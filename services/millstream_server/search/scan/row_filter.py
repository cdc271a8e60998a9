"""Selects the rows of a block that match a filter. No I/O.

Each stage is more expensive than the one before, and sees only the rows that are still *open*. For
``service=shop timeout`` on a row group of 16,000 rows:

1. ``screen`` takes the verdict of the stored column ``service``, which leaves 4,000 rows open. The
   prefilter finds the bytes of ``timeout`` in 300 of them. Before that, stored labels decide the
   filters after LogQL's ``| json``, and stored patterns decide ``@pattern=``.
2. ``decide`` passes these rows to the bulk parser, which accepts 290 and rejects 9.
3. ``verify`` asks the line parser about the last row, which may be a huge one.

The stages narrow the block's own verdict, so a later scan of a cached block repeats none of them.
"""

from typing import NamedTuple

import numpy as np

from millstream.record.reserved_headers import SPLIT_HEADER
from millstream_server.logs.columns.buffers import flags_of, kernels, taken
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.table import Cells, Integers
from millstream_server.logs.derived_fields.fields import PATTERN
from millstream_server.search.language.erasure_query import PAIR_MARKS, seeks_pairs
from millstream_server.search.scan import selected_rows
from millstream_server.search.scan.filtering.decisions import decide_lines
from millstream_server.search.scan.line_columns import decide_by_stored_json
from millstream_server.search.scan.literal_rows import rows_with_literals
from millstream_server.search.scan.messages import ScanFilter
from millstream_server.search.scan.prefilter.literals import Prefilter
from millstream_server.search.scan.record_block import RecordBlock, fields_named_by
from millstream_server.search.scan.selected_rows import SelectedRows
from millstream_server.search.terms.operators import AllOf, AnyOf, Not
from millstream_server.search.terms.pieces import IsConclusive
from millstream_server.search.terms.secrets import secret_terms
from millstream_server.search.terms.templates import PATTERN_CELLS, HasTemplate
from millstream_server.search.terms.term import Term

# The line parser reads such rows in less time than the prefilter needs to start.
_TINY_ROWS_MAX = 24
_TINY_BYTES_MAX = 16 * 1024
# The term also matches a line's own field of that name, which the text index usually rules out.
_OWN_FIELD = ScanFilter(f'"{PATTERN}"')


class Matches(NamedTuple):
    """The rows that match."""

    rows: SelectedRows
    #: If the time ran out, the offset of the last row that was examined.
    last_offset: int | None = None


class RowFilter:
    """A filter. Without a term, every row matches."""

    def __init__(self, term: Term | None, prefilter: Prefilter) -> None:
        self._term = term
        self._prefilter = prefilter
        self._secret_terms = secret_terms(term)

    def matches(self, rows: SelectedRows) -> Matches:
        """Run all stages."""
        return self.among_screened(self.screen(rows))

    def among_screened(self, rows: SelectedRows) -> Matches:
        """Run the stages after ``screen``."""
        if self._term is None or not self.is_open(rows).any():
            return Matches(rows)
        matches = self.verify(self.decide(rows))
        rows.block.share_verdict(self._term)
        return matches

    def screen(self, rows: SelectedRows) -> SelectedRows:
        """Return the rows that neither the stored fields nor the prefilter exclude."""
        if self._term is None or not len(rows):
            return rows
        _decide_whole_lines(self._term, rows)
        undecided = rows.take(self.is_open(rows))
        decide_by_stored_json(self._term, undecided)
        _decide_by_stored_patterns(self._term, undecided)
        possible = rows.block.verdict(self._term).possible
        if self._seeks_mentions(rows):
            possible[_rows_with_pairs(rows)] = True
        open_rows = rows.rows[self.is_open(rows)]
        if self._prefilter.sets and not _are_tiny(rows.block, open_rows):
            further = rows.block.original_bytes if rows.reads_original_bytes else ()
            further = [*further, *(rows.block.written or ())]
            candidates = rows_with_literals(self._prefilter, rows.block, open_rows, further)
            possible[open_rows] = False
            possible[candidates] = True
        if self._seeks_stored_secrets(rows):
            # A joined block lacks the columns of stored bytes, so this cannot wait for ``decide``.
            left = rows.take(self.is_open(rows))
            if len(left) and left.block.original_bytes:
                self._decided(left.take(~self._may_have_stored_secrets(left)))
        return rows.take(possible[rows.rows])

    def decide(self, rows: SelectedRows) -> SelectedRows:
        """Return the rows that the bulk parser does not exclude."""
        if self._term is None or rows.reads_original_bytes or self._seeks_mentions(rows):
            return rows
        return rows if self._seeks_stored_secrets(rows) else self._decided(rows)

    def _decided(self, rows: SelectedRows) -> SelectedRows:
        open_rows = rows.take(self.is_open(rows))
        if self._term is None or len(open_rows) <= selected_rows.HANDFUL:
            return rows
        found = decide_lines(
            self._term,
            open_rows.lines,
            topic=rows.context.topic,
            read_keys=lambda: open_rows.keys,
            stored=open_rows.stored_table(fields_named_by(self._term)),
        )
        certain, possible = rows.block.verdict(self._term)
        certain[open_rows.rows] = found.certain
        possible[open_rows.rows] = found.possible
        return rows.take(possible[rows.rows])

    def verify(self, rows: SelectedRows, *, may_stop: bool = True) -> Matches:
        """Return the rows that match. If the time runs out, those beyond the last examined row are
        left out."""
        if self._term is None or not len(rows):
            return Matches(rows)
        certain, possible = rows.block.verdict(self._term)
        is_match = certain[rows.rows]
        open_indexes = list(rows.one_by_one(self.is_open(rows)))
        with_original = self._seeks_stored_secrets(rows)
        for index in open_indexes:
            line = rows.line(index, with_original=with_original)
            is_match[index] = self._term.matches(line)
            if not line.is_too_deep:  # Every scan must report such a line.
                certain[rows.rows[index]] = is_match[index]
                possible[rows.rows[index]] = is_match[index]
            if may_stop and index != open_indexes[-1] and rows.context.is_late():
                is_match &= rows.is_nearest(rows.count_through(index))
                return Matches(rows.take(is_match), rows.offsets.item(index))
        return Matches(rows.take(is_match))

    def is_open(self, rows: SelectedRows) -> Booleans:
        """Return the rows that no stage has decided yet."""
        if self._term is None or not len(rows):
            return np.zeros(len(rows), bool)
        certain, possible = rows.block.verdict(self._term)
        return (possible & ~certain)[rows.rows]

    def _seeks_mentions(self, rows: SelectedRows) -> bool:
        """True if a row may match by a pair in one of its strings, which no column has."""
        return seeks_pairs(self._term) and rows.is_event is not None

    def _seeks_stored_secrets(self, rows: SelectedRows) -> bool:
        """True if a row may match by a secret that its decoded text does not show."""
        return bool(self._secret_terms) and rows.block.has_original_bytes

    def _may_have_stored_secrets(self, rows: SelectedRows) -> Booleans:
        is_possible = np.zeros(len(rows), bool)
        for column in rows.block.original_bytes:
            own = taken(column, rows.rows)
            for term in self._secret_terms:
                is_possible |= term.candidates_in(own, rows.context.parsers)
        return is_possible


def _rows_with_pairs(rows: SelectedRows) -> Integers:
    """Return the rows that may mention a pair."""
    has_mark = np.zeros(len(rows), bool)
    for column in rows.values, *(taken(own, rows.rows) for own in rows.block.original_bytes):
        for mark in PAIR_MARKS:
            has_mark |= flags_of(kernels().match_substring(column, mark).fill_null(False))
    return rows.rows[has_mark]


def _decide_whole_lines(term: Term, rows: SelectedRows) -> None:
    """Let stored columns decide the preview of a drop for the rows that are not pieces."""
    if not (isinstance(term, AllOf) and isinstance(term.terms[-1], IsConclusive)):
        return
    condition, _ = term.terms
    block = rows.block
    _decide_by_stored_patterns(condition, rows)
    matching = rows.take(block.verdict(condition).certain[rows.rows])
    if len(matching) and block.has_headers:
        matching = matching.take(~matching.headers.having(SPLIT_HEADER))
    block.verdict(term).certain[matching.rows] = True


def _are_tiny(block: RecordBlock, rows: Integers) -> bool:
    if not 0 < len(rows) <= _TINY_ROWS_MAX:
        return not len(rows)
    return block.value_bytes(rows) <= _TINY_BYTES_MAX


def _decide_by_stored_patterns(term: Term, rows: SelectedRows) -> None:
    """Narrow the verdict of a sealed block for some undecided rows. This reads no line."""
    if not (len(rows) and rows.block.is_sealed and _has_template(term)):
        return
    table = rows.stored_table([*fields_named_by(term), PATTERN_CELLS])
    if PATTERN_CELLS not in table.columns:
        return
    if PATTERN not in rows.context.parsers.field_names and not rows.block.may_match(_OWN_FIELD):
        absent = Cells(np.zeros(len(rows), np.uint8), [None])
        table = table._replace(columns={**table.columns, PATTERN: absent})
    certain, possible = rows.block.verdict(term)
    certain[rows.rows], possible[rows.rows] = term.decide(table)


def _has_template(term: Term) -> bool:
    if isinstance(term, AllOf | AnyOf):
        return any(map(_has_template, term.terms))
    return _has_template(term.term) if isinstance(term, Not) else isinstance(term, HasTemplate)
