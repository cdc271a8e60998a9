"""Compares the decisions about some rows with those of version 0.5.0."""

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from millstream.record.reserved_headers import SPLIT_HEADER
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.version_1.former_line import FormerLine
from millstream_server.policies.rewriting.sampling.positions import (
    Grouping,
    SampledLine,
    id_position,
    line_positions,
    sample_positions,
)
from millstream_server.policies.rewriting.sampling.version_0_6 import unpadded_id
from millstream_server.policies.rewriting.version_0_5.candidates import (
    candidates_for_fields,
    candidates_for_term,
)
from millstream_server.policies.rewriting.version_0_5.conditions import may_have_been
from millstream_server.policies.rewriting.version_0_5.values import possible_first_texts
from millstream_server.search.scan.selected_rows import SelectedRows
from millstream_server.search.terms.term import Term

_GROUPING_NAMES = (
    *("trace_id", "request_id", "requestId", "req_id", "x_request_id", "http_x_request_id"),
    *("correlation_id", SPLIT_HEADER),
)
_GROUPING_FIELDS = tuple(map(LineField, _GROUPING_NAMES))
_PLACEHOLDERS = frozenset(
    ("none", "null", "nil", "n/a", "na", "undefined", "unknown", "unset", "norequestid", "?")
)


def may_have_differed(term: Term, rows: SelectedRows, *, matches: bool) -> Booleans:
    """Return the rows for which a condition may have had another result than it has now."""
    differs = candidates_for_term(term, rows)
    for index in rows.one_by_one(differs):
        differs[index] = line_may_have_differed(term, rows.line(index), matches=matches)
    return differs


def line_may_have_differed(term: Term, line: ParsedLine, *, matches: bool) -> bool:
    """True if a condition may have had another result for a line than it has now."""
    return may_have_been(not matches, term, FormerLine(line))


def former_positions(rows: SelectedRows, kept_share: float) -> NDArray[np.float64]:
    """Return ``sample_positions`` by the former IDs, or 0 for a line whose ID is in doubt."""
    grouping = _former_grouping(kept_share)
    positions = sample_positions(rows, grouping)
    for index in rows.one_by_one(candidates_for_fields(_GROUPING_FIELDS, rows)):
        if not _has_same_id(rows.line(index), grouping):
            positions[index] = 0
    return positions


def former_line_positions(lines: Sequence[SampledLine], kept_share: float) -> NDArray[np.float64]:
    """Return ``former_positions`` for records that are not in columns."""
    grouping = _former_grouping(kept_share)
    has_same_id = [_has_same_id(each.line, grouping) for each in lines]
    return np.where(has_same_id, line_positions(lines, grouping), 0)


def _former_grouping(kept_share: float) -> Grouping:
    """Version 0.5.0 took most constants for IDs. If it kept all lines of one, they still remain."""

    def normalize(text: str | None) -> str | None:
        plain = (text or "").lower().replace("-", "")
        if not plain.strip("0") or plain.strip("<>()[]") in _PLACEHOLDERS:
            return None
        return plain if unpadded_id(text) or id_position(plain) < kept_share else None

    return Grouping(_GROUPING_FIELDS, normalize, moves_doubtful_ids=False)


def _has_same_id(line: ParsedLine, grouping: Grouping) -> bool:
    former = FormerLine(line)
    for field in grouping.fields:
        current = grouping.normalize(field.read(line).main_text)
        if set(map(grouping.normalize, possible_first_texts(field, former))) != {current}:
            return False
        if current:
            break
    return True
