"""The term that finds the lines of a group whose fields lie in one array.

The line ``{"items": [{"sku": "tea", "size": "S"}, {"sku": "pot", "size": "L"}]}`` matches
``items.sku===tea items.size===L``, although a count does not put it into that group. It does not
match ``paired=<"items.sku===tea items.size===L">``.

A log line's element that has only a measured field counts under empty labels. The term for such a
group therefore also names the measured fields: ``paired=<'items.sku==="" items.price=*'>``.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from millstream_server.logs.columns.cells import CellTable, MatchVerdict
from millstream_server.logs.derived_fields.fields import WRITTEN_PREFIX
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.search.terms.elements import (
    GROUPS_PER_LINE_MAX,
    LineLimitError,
    LineLimits,
    LineShares,
)
from millstream_server.search.terms.groups import has_exact_values
from millstream_server.search.terms.in_group import InGroup
from millstream_server.search.terms.term import FieldCondition
from millstream_server.search.terms.values import quoted_name, quoted_value


class _Input(NamedTuple):
    field: LineField
    is_distinct: bool = False


class Paired:
    """``paired=<"…">``"""

    def __init__(self, terms: Sequence[InGroup], measured: Sequence[LineField]) -> None:
        self._terms = terms
        self._inputs = list(map(_Input, measured))
        # An element may lack a field that the line has in other elements.
        self._necessary = [term for term in terms if not term.accepts_label("", is_exact=False)]

    def matches(self, line: ParsedLine) -> bool:
        if not all(term.matches(line) for term in self._necessary):
            return False
        fields = [term.field for term in self._terms]
        limits = LineLimits(GROUPS_PER_LINE_MAX)
        try:
            shares = LineShares(line, fields, self._inputs, limits, is_exact=True)
        except LineLimitError:  # A count rejects this line, so a search must not hide it.
            return True
        return any(
            all(
                term.accepts_label(label, is_exact=has_exact_values(term.field, line))
                for term, label in zip(self._terms, labels, strict=True)
            )
            for labels, _ in shares.groups
        )

    def decide(self, table: CellTable) -> MatchVerdict:
        certain, possible = table.undecided()
        for term in self._necessary:
            possible = possible & term.decide(table).possible
        return MatchVerdict(certain, possible)

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        for term in self._necessary:
            yield from term.matched_texts(line)

    def required(self) -> Requirements:
        return [texts for term in self._necessary for texts in term.required()]

    def conditions(self) -> Iterator[FieldCondition]:
        for term in self._terms:
            yield from term.conditions()


def paired_condition(
    fields: Sequence[str], terms: Sequence[str], labels: Sequence[str], measured: Sequence[str]
) -> str:
    """Return the query for the lines of a group, given the term and the label of each field."""
    by_root = defaultdict(list)
    for index, name in enumerate(fields):
        by_root[_root_of(name)].append(index)
    parts = []
    for root, indexes in by_root.items():
        own = [_with_exact_sign(fields[index], terms[index]) for index in indexes]
        may_lack_field = any("." in fields[index] and not labels[index] for index in indexes)
        if may_lack_field:
            others = [name for name in measured if _root_of(name) == root and name not in fields]
            own += (f"{quoted_name(name)}=*" for name in others)
        is_paired = may_lack_field or len(own) > 1
        parts.append(f"paired=<{quoted_value(' '.join(own))}>" if is_paired else terms[indexes[0]])
    return " ".join(parts)


def _with_exact_sign(name: str, term: str) -> str:
    """The term for a known level has a single sign."""
    quoted = quoted_name(name)
    return f"{quoted}==={term.removeprefix(quoted).lstrip('=')}"


def _root_of(name: str) -> str:
    root = name.removeprefix(WRITTEN_PREFIX).partition(".")[0]
    return name if root in ("@key", "headers") else root
