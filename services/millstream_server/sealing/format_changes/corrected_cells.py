"""Finds the stored cells of an earlier parser version that the current one does not confirm.

The ``corrections`` of a field select a few candidates by their bytes and their stored cells. Only
these lines are parsed, and a cell is outdated only if the result differs. No I/O.

The result is only cached. Each new worker thus reads the lines of an archived file once for each
field, even for a count that the summaries could otherwise answer.
"""

from collections.abc import Callable, Sequence
from functools import cache, partial

import numpy as np

from millstream_server.logs.columns.buffers import Strings, headers_of, string_array, taken
from millstream_server.logs.columns.cells import Booleans, CellReadings
from millstream_server.logs.columns.table import Cells, FieldTable
from millstream_server.logs.columns.texts import matching
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.corrections.correction import Correction, any_spelling
from millstream_server.logs.fields.corrections.steps import corrections_since
from millstream_server.logs.parsers.matching.parser_set import ParserSet


def corrected_cells(
    stored: FieldTable, lines: RawLines, is_changed: Booleans, version: int, recorded: ParserSet
) -> dict[str, Booleans]:
    """Return the outdated rows of each column, which a parser ``version`` has derived with the
    ``recorded`` parsers. ``is_changed`` has the rows that the current table or parsers may read
    differently. Irregular cells are outdated too, because the summaries may have values for them.
    """
    is_candidate = is_changed.copy()
    for name, cells in stored.columns.items():
        is_candidate |= _candidates(corrections_since(version, name, recorded), cells, lines)
    outdated = {name: cells.irregular() for name, cells in stored.columns.items()}
    rows = np.flatnonzero(is_candidate)
    if len(rows) and outdated:
        current = ParsedLines(lines.take(rows)).table(list(outdated))
        for name, cells in stored.columns.items():
            both = zip(cells.at(rows), current.cells(name).at(np.arange(len(rows))), strict=True)
            outdated[name][rows] |= [old != new for old, new in both]
    return outdated


def corrected_times(lines: RawLines, version: int) -> Booleans:
    """Return the rows whose nanoseconds, as a parser version has derived them, may be outdated."""
    return matching(lines.values, any_spelling(corrections_since(version, "time")))


def _candidates(corrections: Sequence[Correction], cells: Cells, lines: RawLines) -> Booleans:
    """One pass over the lines serves all corrections that accept any of the cells."""
    accepted_by = cache(lambda accepts: cells.test(partial(_has_texts, accepts)).certain)
    possible = [each for each in corrections if accepted_by(each.accepts).any()]
    is_spelled = matching(lines.values, any_spelling(c for c in possible if not c.is_for_headers))
    is_candidate = np.zeros(len(lines), bool)
    for correction in possible:
        pattern = any_spelling([correction])
        is_open = accepted_by(correction.accepts) & ~is_candidate
        if correction.is_for_headers:
            is_candidate |= is_open & _with_header_names(lines, pattern)
        elif len(rows := np.flatnonzero(is_open & is_spelled)):
            is_candidate[rows] = matching(taken(lines.values, rows), pattern)
    return is_candidate


def _has_texts(accepts: Callable[[Sequence[str]], bool], cell: CellReadings) -> bool:
    return accepts(cell.texts)


def _with_header_names(lines: RawLines, pattern: str) -> Booleans:
    bounds, names, _ = headers_of(lines.headers.distinct.array)
    joined = string_array(Strings(names.bounds[bounds], names.data, None))
    return matching(joined, pattern).take(lines.headers.codes)
