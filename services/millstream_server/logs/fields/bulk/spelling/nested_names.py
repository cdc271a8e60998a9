r"""Finds the lines that may have a field with a dotted name, without parsing them.

Wide JSON events use the same keys in many objects, so the prefilter's ``count`` says little about
``cart.count``. A line has that field only if it spells ``cart.count``, or if ``"count"`` is a key
in the value of ``"cart"``. A pattern follows that value, and rules out the first of these lines::

    {"cart":{"total":3},"page":{"count":1}}
    {"cart":{"total":3,"count":1}}
    {"cart":{"items":[{"id":7}]}}              The pattern does not follow deeper objects.

The pattern also follows an object within a string, as OTLP and Docker store it. Its quotes are then
written ``\"``, and the string may end in ``\n``. A line with any other escape, or with a
no-break space, stays open.
"""

from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.text_tests import escaped
from millstream_server.logs.fields.bulk.spelling.texts import SpelledTexts
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.formats.table import JSON_FORMATS

# A format puts objects under these names, which the line does not spell.
_LIFTED_KEYS = {name.rpartition(".")[2] for row in JSON_FORMATS for name in row.lifted}
_FOLLOWED_ESCAPES = frozenset('"\n')
_OTHER_ESCAPE = r'\\(?:[^"n]|n[^"])|[\x{a0}\x{202f}]'


def has_spelled_path(field: LineField) -> bool:
    """True if ``may_have_path`` applies to a field."""
    *parents, _ = field.name.split(".")
    if not parents or len(field.names) > 1 or field.is_in_formats:
        return False
    is_plain = field.name.isascii() and _FOLLOWED_ESCAPES.isdisjoint(field.name)
    return is_plain and parents[-1] not in _LIFTED_KEYS


def may_have_path(field: LineField, spelled: SpelledTexts) -> Booleans:
    """Return the lines whose value may have the field."""
    parent, key = map(escaped, field.name.split(".")[-2:])
    in_line = _value_with(key, quote='"', string_content=r'(?:[^"\\]|\\.)*')
    in_string = _value_with(key, quote=r'\\"', string_content=r'[^"\\]*')
    pattern = rf"{_OTHER_ESCAPE}|{parent}(?:\.{key}|{in_line}|{in_string})"
    return spelled.visible.matching(pattern) | spelled.may_hide_anything


def _value_with(key: str, *, quote: str, string_content: str) -> str:
    """Return a pattern that runs from the closing quote of a name into its value, if that value is
    an array, or an object with the key or with another object."""
    members = rf'(?:[^"\\{{}}]|{quote}{string_content}{quote})*'
    return rf"{quote}\s*:\s*(?:\[|\{{{members}(?:\{{|{quote}{key}{quote}))"
