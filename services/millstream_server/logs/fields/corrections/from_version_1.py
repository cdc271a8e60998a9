"""The step from parser version 1, of releases 0.4.0 and 0.5.0, to version 2.

For example, version 1 gave ``GET /?level=error`` a level. One correction of ``level`` therefore
has a pattern for such a parameter. If no correction applies to a line, and version 1 counted it
under at most one value, both versions give it the same cell.
"""

import re
from collections.abc import Iterable, Iterator, Sequence

from millstream_server.logs.fields.corrections.correction import NO_BREAK_SPACE, Correction
from millstream_server.logs.fields.extraction.layer_levels import CODED_LEVELS
from millstream_server.logs.fields.extraction.locations import ZERO_IDS
from millstream_server.logs.fields.extraction.members import NESTED
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.formats.level_names import rank_of
from millstream_server.logs.formats.rows import ACCESS_FIELDS
from millstream_server.logs.formats.table import ACCESS_FORMATS
from millstream_server.logs.parsers.matching.parser_set import ParserSet

# These parts also match within any number of JSON strings.
_GAP = r"(?:\s|\\+(?:[nrt]|u000.))*"
_QUOTE = r'\\*"'
_COLON = rf"{_QUOTE}{_GAP}:{_GAP}"
_EQUALS = r"(?:=|\\+u003[dD])"
_IN_URL = r"(?:[?&]|\\u0026)"
_NAME = r"[\w.\\\x80-\xff-]*"
_OBJECT_START = rf"^[^\w\[<]*\{{{_GAP}\""
_NO_MEMBER = rf'\s+\{{|{_GAP}(?:$|[^\s"\\{{]|\\+[^"\\]|{_QUOTE}(?:[^\w@]|$))'
_SEVERE_PRIORITIES = "|".join(str(priority) for priority in range(192) if priority % 8 <= 4)

_OF_ALL_FIELDS = (
    # A no-break space hid the format.
    Correction(NO_BREAK_SPACE),
    # JSON was text if it had a trailing comma, within the object or after it.
    Correction(rf",{_GAP}[}}\]]"),
    Correction(rf"\{{{_GAP}(?:{_QUOTE}.*)?\}}{_GAP},(?:{_NO_MEMBER})"),
    # The escapes of RFC 5424 were read as those of JSON.
    Correction(r"(?:>|\\u003[eE])1 .*\\"),
    # The closing quote of a URL began the value of an empty parameter.
    Correction(rf"{_IN_URL}{_NAME}{_EQUALS}{_QUOTE}"),
)


def corrections(field: LineField, parsers: ParserSet) -> Sequence[Correction]:
    """Return the corrections of a field that can have a column."""
    return (*_OF_ALL_FIELDS, *_of_field(field), *_of_parsers(field, parsers))


def _of_field(field: LineField) -> Iterator[Correction]:
    pair = _any_of(field.names) + _EQUALS
    member = _any_of(name.rpartition(".")[2] for name in field.names) + _COLON
    parts = _any_of([*NESTED, *(part for name in field.names for part in name.split("."))])
    parameter = rf"{_IN_URL}(?:{_NAME}{_EQUALS}.*)?{_NAME}{pair}"
    embedded = rf'[^\s:,\["]{_GAP}\{{{_QUOTE}.*{member}|\{{\\+".*{member}|^[^{{].*{member}'
    # The equal elements of an array were one value.
    yield Correction(rf"{parts}{_COLON}\[", bool)
    # A pair replaced an object. Null did so too, and hid a parameter.
    yield Correction(_both(rf"{member}\{{", pair))
    yield Correction(_both(rf"{member}null", f"{pair}|{member}"))
    # Quoted and empty parameters were pairs, and a pair could hide a header or a wrapper's value.
    yield Correction(f"{parameter}|{_both(pair, f'{pair}|{member}')}", _are_several)
    if field.is_level or len(field.names) > 1:
        # A parameter gave a level, a service or a host, and could hide an alias in the same text.
        yield Correction(parameter, bool)
        yield Correction(_both(pair, f"{pair}|{member}"), bool)
    if field.is_level or field.name == "host":
        # The order of pairs, headers and layers was another one.
        has_rivals = _have_several_ranks if field.is_level else _are_several
        yield Correction(f"{pair}|{embedded}", has_rivals)
        # The format of a JSON line's message added values if the message had an equals sign.
        yield Correction(
            rf'{_OBJECT_START}.*(?:{_EQUALS}|[^\s:,\[]{_GAP}\{{|: \{{[^"])', _are_several
        )
    if field.name == "host":  # Beside logfmt in syslog, a header with an alias gave the value.
        yield Correction(pair, bool)
    if field.name == "level":
        yield from _of_level(field, f"{pair}|{embedded}")
    if field.name in ZERO_IDS:
        yield Correction("", lambda texts: ZERO_IDS[field.name] in texts)
    if field.name in ("logger", "pid", "thread"):  # Renamed members of quoted JSON were missed.
        yield Correction(r'(?:record|ctx)\\+"')
    for row in ACCESS_FORMATS if field.name in ("level", *ACCESS_FIELDS) else ():
        marker = _any_of(row.markers + row.request_keys)
        yield Correction(_both(f'"{row.codes.group}{_COLON}', f'"{marker}{_COLON}'))
    if field.name == "time":  # A time in brackets was invalid.
        yield Correction(rf"(?:{member}|{pair})(?:{_QUOTE})?\[")


def _of_level(field: LineField, in_text: str) -> Iterator[Correction]:
    # A pair in a sentence lowered the severe level of a wrapper.
    coded = _any_of(key for key in CODED_LEVELS if key not in (*field.names, "PRIORITY"))
    priority = rf"(?:<|\\u003[cC])0*(?:{_SEVERE_PRIORITIES})(?:>|\\+u003[eE])"
    severe = rf"{priority}|PRIORITY{_COLON}(?:{_QUOTE})?[0-4]|{coded}{_COLON}"
    yield Correction(_both(severe, in_text), bool)
    # Headers applied in their own order, and one with an alias as its name could be hidden.
    yield Correction(_any_of(field.names[1:]), _may_lack_header, is_for_headers=True)


def _of_parsers(field: LineField, parsers: ParserSet) -> Iterator[Correction]:
    if parsers and field.name == "level":  # A parser hid the level of the built-in formats.
        yield Correction("")
    if any(each.writes_json for each in parsers.compiled):  # It applied only to invalid JSON.
        yield Correction(r"\{")
    if any(name in rule.list_fields for rule in parsers.rules for name in field.names):
        yield Correction(", | : ", bool)
    for tested in map(LineField, parsers.tested_fields):  # Another parser may now apply.
        member = _any_of(name.rpartition(".")[2] for name in tested.names) + _COLON
        yield Correction(member if tested.is_only_found_by_name else "")
        for each in _of_field(tested):
            yield Correction(each.spelling, is_for_headers=each.is_for_headers)


def _are_several(texts: Sequence[str]) -> bool:
    return len(texts) > 1


def _have_several_ranks(texts: Sequence[str]) -> bool:
    return len(set(map(rank_of, texts))) > 1


def _may_lack_header(texts: Sequence[str]) -> bool:
    return _have_several_ranks(texts) or None in map(rank_of, texts)


def _both(first: str, second: str) -> str:
    return f"(?:{first}).*(?:{second})|(?:{second}).*(?:{first})"


def _any_of(names: Iterable[str]) -> str:
    """Return a pattern for some names. JSON may escape their unusual characters."""
    patterns = (re.sub(r"[^\w.@-]+", ".+", name, flags=re.ASCII) for name in names)
    return f"(?:{'|'.join(dict.fromkeys(patterns))})"
