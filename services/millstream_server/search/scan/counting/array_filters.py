"""Notices a statistic on an array of which the query seems to select some elements. No I/O.

A query selects whole lines, so ``items.sku=tea`` with ``sum(items.price)`` also adds the prices of
the other items of those orders.
"""

from collections.abc import Iterator, Sequence

from millstream_server.logs.derived_fields.fields import shown_name_of
from millstream_server.logs.fields.extraction.locations import Position
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.search.terms.term import Term
from millstream_server.search.terms.values import quoted_name


class ArrayFilters:
    """The pairs of a filtered and a measured field whose names begin with the same key."""

    def __init__(
        self, term: Term | None, counted: Sequence[LineField], measured: Sequence[LineField]
    ) -> None:
        """A count by the filtered field already separates the elements."""
        conditions = term.conditions() if term and measured else ()
        filtered = {each.field.name: each.field for each in conditions if each.kind != "exists"}
        for field in counted:
            filtered.pop(field.name, None)
        self._pairs = [
            (field, source)
            for field in filtered.values()
            for source in measured
            if field.name.partition(".")[0] == source.name.partition(".")[0]
        ]

    def warnings(self, line: ParsedLine) -> Iterator[str]:
        """Yield a warning for each pair whose elements differ for the first time in this line."""
        for pair in [pair for pair in self._pairs if _has_other_elements(line, *pair)]:
            self._pairs.remove(pair)
            filtered, measured = (quoted_name(shown_name_of(field.name)) for field in pair)
            by_field = f"use --count-by {filtered}, or " if filtered != measured else "use "
            yield (
                f"The condition on {filtered} selects whole records, so the statistics include "
                f"{measured} of all their elements. To separate the elements, {by_field}unnest in "
                "`millstream sql`."
            )


def _has_other_elements(line: ParsedLine, filtered: LineField, measured: LineField) -> bool:
    """False if all measured elements of a line have the same value in the filtered field."""
    own, count = filtered.read(line).own, len(measured.read(line).own)
    if count < 2 or not any(location.position is Position.ELEMENT for location, _ in own):
        return False
    return len(own) < count or any(value != own[0][1] for _, value in own)
