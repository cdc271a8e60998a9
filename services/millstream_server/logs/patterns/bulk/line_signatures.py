"""Gives many lines the signatures that ``signature_of`` would give them.

The bulk parser finds the level and the statement of each line, and ``shapes`` removes the values
from the statements. For example, ``INFO order 4711 paid`` and ``{"msg":"order 12 paid"}`` both have
the shape ``order 0 paid``. Only the first statement of each shape is generalized, and only the
first occurrence of a stack trace is read. The process remembers these results for later calls.
"""

from collections.abc import Callable, Hashable, Sequence
from itertools import repeat
from typing import NamedTuple, cast

import numpy as np

from millstream_server.logs.columns.cells import IRREGULAR, Booleans, as_readings
from millstream_server.logs.columns.lists import (
    Objects,
    booleans_of,
    containing,
    numbered,
    objects_of,
)
from millstream_server.logs.columns.table import Cells, Integers, group_rows
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.levels import LEVEL, named_rank
from millstream_server.logs.formats.level_names import rank_of
from millstream_server.logs.formats.stack_traces import stack_trace_in
from millstream_server.logs.patterns.bulk.shapes import shapes_of
from millstream_server.logs.patterns.bulk.shown_columns import ShownColumns
from millstream_server.logs.patterns.bulk.zeroed_texts import END
from millstream_server.logs.patterns.generalizing import generalized_from_zeroed
from millstream_server.logs.patterns.signatures import (
    EMPTY_TEXT,
    Signature,
    level_of,
    signature_of,
    traced_text,
)

_KNOWN_BYTES_MAX = 8 << 20
_ENTRY_BYTES = 250
_NO_RANK = -1


class LineSignatures(NamedTuple):
    """The signatures of some lines."""

    #: For each line, an index in ``distinct``.
    codes: Integers
    distinct: list[Signature]
    #: For each line, the message with its reason. None if only ``example_of`` can show the line.
    messages: Objects

    def former(self) -> "LineSignatures":
        """Return the same lines with ``Signature.former``, which some signatures share."""
        codes, distinct = numbered((each.former for each in self.distinct), len(self.distinct))
        return LineSignatures(codes[self.codes], distinct, self.messages)


class _KnownTexts(dict[Hashable, str]):
    """The texts of signatures. All are forgotten when they need too much memory."""

    def __init__(self) -> None:
        super().__init__()
        self._size_bytes = 0

    def remember(self, key: Hashable, key_size: int, text: str) -> None:
        if self._size_bytes > _KNOWN_BYTES_MAX:
            self.clear()
            self._size_bytes = 0
        self[key] = text
        self._size_bytes += _ENTRY_BYTES + key_size + len(text)


# These are separate, so that a flood of unique stack traces does not displace the shapes.
_BY_SHAPE = _KnownTexts()
_BY_TRACE = _KnownTexts()


def signatures_of(lines: ParsedLines, levels: Cells | None = None) -> LineSignatures:
    """Return the signature of each line. ``levels`` are the stored cells of ``level``, if there
    are any. The parser reads each line with an irregular cell."""
    if lines.written is not lines:
        return signatures_of(lines.written)
    shown = ShownColumns(lines.raw, lines.layers)
    traced_rows, traced_texts = _traced_texts(shown)
    has_trace = np.zeros(len(lines), bool)
    has_trace[traced_rows] = True
    statement_codes, generalized_texts = _generalized_texts(shown.statements[~has_trace].tolist())
    codes, texts = numbered(
        [*generalized_texts, *traced_texts], len(generalized_texts) + len(traced_texts)
    )
    text_codes = np.zeros(len(lines), np.intp)
    text_codes[~has_trace] = codes[statement_codes]
    text_codes[traced_rows] = codes[len(generalized_texts) :]
    ranks = _ranks(levels or lines.cells(LEVEL.name), lines.raw.line)
    messages = shown.statements.copy()
    messages[has_trace | shown.has_body] = None
    return _combined(ranks, text_codes, texts, messages)


def signatures_from_cells(
    levels: Cells, patterns: Cells, line_at: Callable[[int], ParsedLine]
) -> LineSignatures:
    """Return signatures without messages, given the stored cells of ``level`` and ``@pattern``.
    The parser reads each line with an irregular cell."""
    rows = np.flatnonzero(patterns.irregular())
    if len(rows):
        parsed = [signature_of(line_at(row)).text for row in rows.tolist()]
        patterns = patterns.replaced(rows, Cells.of(parsed))
    messages = np.full(len(patterns.codes), None, object)
    texts = cast(Sequence[str], patterns.distinct)
    return _combined(_ranks(levels, line_at), patterns.codes, texts, messages)


def _combined(
    ranks: Integers, text_codes: Integers, texts: Sequence[str], messages: Objects
) -> LineSignatures:
    groups, examples = group_rows(len(ranks), [ranks, text_codes])
    own_ranks = ranks[examples].tolist()
    names = {rank: level_of(None if rank == _NO_RANK else rank) for rank in set(own_ranks)}
    own_levels = map(names.__getitem__, own_ranks)
    own_texts = map(texts.__getitem__, text_codes[examples].tolist())
    return LineSignatures(groups, list(map(Signature, own_levels, own_texts)), messages)


def _ranks(levels: Cells, line_at: Callable[[int], ParsedLine]) -> Integers:
    names = ["" if cell is IRREGULAR else as_readings(cell).value for cell in levels.distinct]
    known = [rank_of(name or "") for name in names]
    ranks = np.array([_NO_RANK if rank is None else rank for rank in known], np.intp)[levels.codes]
    for row in np.flatnonzero(levels.irregular()).tolist():
        rank = named_rank(LEVEL.read(line_at(row)))
        ranks[row] = _NO_RANK if rank is None else rank
    return ranks


def _generalized_texts(statements: list[str]) -> tuple[Integers, list[str]]:
    """Return the index of each statement's generalized text, and the texts."""
    codes, shapes, examples = shapes_of(statements)
    texts = list(map(_BY_SHAPE.get, shapes, repeat("")))
    for index in np.flatnonzero(~booleans_of(texts)).tolist():
        zeroed = examples[index].as_py().removesuffix(END)
        texts[index] = generalized_from_zeroed(zeroed) or EMPTY_TEXT
        _BY_SHAPE.remember(shapes[index], len(shapes[index]), texts[index])
    return codes, texts


def _traced_texts(shown: ShownColumns) -> tuple[Integers, list[str]]:
    """Return the rows that have a stack trace with a frame, and the texts of their signatures."""
    has_traced_message = _are_traces(shown.messages, shown.may_have_trace)
    has_traced_reason = _are_traces(shown.reasons, shown.reasons.astype(bool))
    # The field `exception` needs no heading, but a frame is either indented or on another line.
    may_have_frame = shown.exceptions.astype(bool)
    exceptions = shown.exceptions[may_have_frame].tolist()
    is_indented = ~booleans_of(map(str.startswith, exceptions, map(str.lstrip, exceptions)))
    may_have_frame[may_have_frame] = is_indented | containing(exceptions, "\n")
    rows = np.flatnonzero(has_traced_message | has_traced_reason | may_have_frame)
    # A message or a reason without a stack trace does not matter, and often differs.
    messages = np.where(has_traced_message[rows], shown.messages[rows], "")
    reasons = np.where(has_traced_reason[rows], shown.reasons[rows], "")
    codes, keys = numbered(zip(messages, shown.exceptions[rows], reasons, strict=True), len(rows))
    texts = objects_of(map(_traced_text, keys), len(keys))[codes]
    has_frame = booleans_of(texts)
    return rows[has_frame], texts[has_frame].tolist()


def _are_traces(texts: Objects, candidates: Booleans) -> Booleans:
    found = candidates.copy()
    found[found] = containing(texts[found].tolist(), "\n")
    found[found] = booleans_of(map(stack_trace_in, texts[found]))
    return found


def _traced_text(parts: tuple[str, str, str]) -> str:
    """Return the text for a message, an exception and a reason, or "" if they have no frame."""
    text = _BY_TRACE.get(parts)
    if text is None:
        text = traced_text(*parts)
        _BY_TRACE.remember(parts, sum(map(len, parts)), text)
    return text
