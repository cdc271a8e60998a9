"""The term that finds a trace ID in all its spellings."""

import re
from uuid import UUID

from millstream_server.logs.columns.text_tests import TextPattern, TextTest, escaped
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.parsing.numbers import scientific_parts
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.logs.fields.traces.ids import (
    hexadecimal_id,
    normalized_id,
    shortest_spelling,
)
from millstream_server.search.terms.field_term import ValueTerm
from millstream_server.search.terms.values import normalized, pattern_of_equals

#: Follows the words "an erasure" or the name of a policy.
LITERAL_ID_WARNING = (
    "compares a trace ID as it is written, whereas a search also finds it with more or fewer "
    "leading zeros, as a UUID, or in a traceparent; a search that counts by the field lists the "
    "stored spellings, so that you can name each one"
)

_NAME = re.compile(r"(?i)trace[._-]?id\Z")


def names_trace_id(field: LineField, value: str) -> bool:
    """True if ``field=value`` asks for a trace ID that has several spellings."""
    return bool(_NAME.search(field.name) and hexadecimal_id(value))


class EqualsTraceId(ValueTerm):
    """``trace_id=ID`` in a search. It finds the values of ``Equals``, and also the ID with any
    number of leading zeros, as a UUID, or in a ``traceparent``. Policies and erasures use
    ``Equals``, because a stored one must not remove further lines."""

    def __init__(self, field: LineField, value: str) -> None:
        self._value = normalized(value)
        self._id = hexadecimal_id(value)
        # The index finds only literals, so hyphens in other places make another value.
        self._spellings = [shortest_spelling(self._id), str(UUID(self._id))]
        regex = "|".join([*map(escaped, self._spellings), pattern_of_equals(self._value).regex])
        kernel = TextPattern(regex, is_for_folded=True, is_exact=False)
        super().__init__(field, TextTest(self._accepts, kernel))

    def _accepts(self, text: str) -> bool:
        if normalized(text) == self._value:
            return True
        return self._has_spelling(text.lower()) and normalized_id(text) == self._id

    def _has_spelling(self, text: str) -> bool:
        return any(spelling in text for spelling in self._spellings)

    def _in_value(self) -> Requirements:
        of_equals = (self._value, *scientific_parts(self._value))
        return [[*self._spellings, *(text for text in of_equals if not self._has_spelling(text))]]
