"""The term that finds a class of HTTP statuses."""

import re

from millstream_server.logs.columns.text_tests import TextPattern, TextTest
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.search.terms.field_term import ValueTerm
from millstream_server.search.terms.values import normalized


class InStatusClass(ValueTerm):
    """``field=5xx``, which finds the numbers from 500 to 599 and the text itself."""

    def __init__(self, field: LineField, digit: str) -> None:
        self._pattern = re.compile(f"{digit}(?:[0-9][0-9]|xx)")
        regex = rf"^{digit}(?:(?:[0-9][0-9](?:\.0+)?|xx)$|[0-9.]*e)"
        kernel = TextPattern(regex, is_for_folded=True, is_exact=False)
        super().__init__(field, TextTest(self._accepts, kernel))

    def _accepts(self, text: str) -> bool:
        return self._pattern.fullmatch(normalized(text)) is not None
