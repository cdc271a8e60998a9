"""Finds the lines for which a condition may have had another result in version 0.6.0."""

import re
from collections.abc import Iterator
from copy import copy
from functools import lru_cache, partial

from millstream_server.logs.columns.cells import CellTable, MatchVerdict
from millstream_server.logs.derived_fields.fields import DurationField, PatternField
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.logs.patterns.signatures import shown_parts, signature_of
from millstream_server.policies.rewriting.version_0_6.durations import FormerDurationField
from millstream_server.search.terms.field_term import FieldTerm
from millstream_server.search.terms.operators import has_result, leaves_of
from millstream_server.search.terms.templates import HasTemplate
from millstream_server.search.terms.term import FieldCondition, Term

# Only the patterns of stack overflows, and of stack traces with frames like Java's, have changed.
# Other frames may have gained a folder, but a condition still finds them by their former text.
_CHANGED_STACK_TRACE = re.compile(r"(?:\s|\\t|#011)at \S|RecursionError|StackOverflow|Maximum call")


def has_changed_fields(term: Term) -> bool:
    """True if a condition reads ``@duration_ms`` or ``@pattern``."""
    return any(_reads_duration(leaf) or _reads_pattern(leaf) for leaf in leaves_of(term))


class MayHaveBeen:
    """Matches the lines for which a condition may have had a given result."""

    def __init__(self, result: bool, term: Term) -> None:
        self._result = result
        self._term = term

    def matches(self, line: ParsedLine) -> bool:
        return has_result(self._result, self._term, partial(_leaf_may_have_been, line))

    def decide(self, table: CellTable) -> MatchVerdict:
        return table.undecided()

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        return iter(())

    def required(self) -> Requirements:
        return ()

    def conditions(self) -> Iterator[FieldCondition]:
        return iter(())


def _leaf_may_have_been(line: ParsedLine, result: bool, term: Term) -> bool:
    if _reads_pattern(term) and _may_have_had_other_pattern(line):
        return True
    return _former(term).matches(line) == result


def _former(term: Term) -> Term:
    if isinstance(term, HasTemplate) and term.has_folders:
        return term.on_field
    if not (isinstance(term, FieldTerm) and isinstance(term.field, DurationField)):
        return term
    former = copy(term)
    former.field = _former_duration(tuple(term.field.all_extractions))
    return former


_former_duration = lru_cache(maxsize=1024)(FormerDurationField)


def _may_have_had_other_pattern(line: ParsedLine) -> bool:
    parts = shown_parts(line)
    if not _CHANGED_STACK_TRACE.search(f"{parts.message}\n{parts.exception}\n{parts.reason}"):
        return False
    is_multiline = "\n" in parts.message + parts.reason
    return is_multiline or bool(parts.exception) or signature_of(line).is_exception


def _reads_duration(term: Term) -> bool:
    return isinstance(term, FieldTerm) and isinstance(term.field, DurationField)


def _reads_pattern(term: Term) -> bool:
    return isinstance(term, HasTemplate) or (
        isinstance(term, FieldTerm) and isinstance(term.field, PatternField)
    )
