"""The required literals of a condition on a derived field.

For ``extract=<"took <ms> ms"> ms=12``, a record must contain ``took`` and ``12``, but not the name
of the field. For ``@route="/orders/<*>"``, it must contain ``orders``.
"""

from functools import lru_cache

from millstream_server.logs.derived_fields.fields import DerivedField, ExtractedField
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.search.terms.patterns import Regex


def required_for(field: DerivedField, in_value: Requirements) -> Requirements:
    """Return the literals of a record that has the field, with these literals in its value."""
    sets = list(in_value)
    if isinstance(field, ExtractedField):
        each = [_literals_of(extraction.expression) for extraction in field.extractions]
        if all(each):
            sets.append([text for literals in each for text in literals[0]])
    spelled = (
        [field.spelled_part(text) if isinstance(text, str) else "" for text in texts]
        for texts in sets
    )
    return [texts for texts in spelled if all(texts)]


@lru_cache(maxsize=256)
def _literals_of(expression: str) -> Requirements:
    try:
        return Regex(expression).literals()
    except ValueError:  # A condition's expression has a lower limit for its memory.
        return ()
