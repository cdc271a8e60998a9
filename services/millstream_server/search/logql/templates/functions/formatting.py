"""``print``, ``println`` and ``printf``, as in Go's package ``fmt``."""

import math
import re
from collections.abc import Iterator

from millstream_server.search.logql.templates.functions.limits import Budget, check_length, joined
from millstream_server.search.logql.templates.functions.values import Value, text_of, type_name

_DIRECTIVE = re.compile(
    r"%(?P<flags>[-+ 0#]*)(?P<width>[0-9]{0,7})(?:\.(?P<precision>[0-9]{0,7}))?(?P<verb>.?)",
    re.DOTALL,
)
_ESCAPES = dict(zip('\a\b\f\n\r\t\v\\"', 'abfnrtv\\"', strict=True))
_MAY_NEED_ESCAPE = re.compile(r"[^ !#-\[\]-~]")
_BASE_PREFIXES = {"x": "0x", "X": "0X", "o": "0", "b": "0b"}


def print_values(*values: Value) -> str:
    """Join values, with a space between two neighbours of which neither is a string."""

    def pieces() -> Iterator[str]:
        for index, value in enumerate(values):
            if index and not isinstance(value, str) and not isinstance(values[index - 1], str):
                yield " "
            yield text_of(value)

    return joined(pieces())


def print_line(*values: Value) -> str:
    """Join values with spaces, and add a line break."""
    return joined(f" {text_of(value)}" for value in values)[1:] + "\n"


def print_formatted(budget: Budget, layout: str, *values: Value) -> str:
    """Replace each directive such as ``%-8s`` with a value. As in Go, a value that is missing,
    left over or of the wrong type is reported in the result."""
    return joined(_formatted_pieces(budget, layout, values))


def _formatted_pieces(budget: Budget, layout: str, values: tuple[Value, ...]) -> Iterator[str]:
    position = 0
    used = 0
    for directive in _DIRECTIVE.finditer(layout):
        budget.step()
        yield layout[position : directive.start()]
        position = directive.end()
        verb = directive["verb"]
        if verb in ("*", "["):
            raise ValueError(f"`{verb}` in a directive is not supported")
        if verb in ("%", ""):
            yield verb or "%!(NOVERB)"
        elif used == len(values):
            yield f"%!{verb}(MISSING)"
        else:
            yield _formatted(directive, values[used])
            used += 1
    yield layout[position:]
    for index, value in enumerate(values[used:]):
        yield f"{', ' if index else '%!(EXTRA '}{type_name(type(value))}={text_of(value)}"
    yield ")" if values[used:] else ""


def _formatted(directive: re.Match[str], value: Value) -> str:
    flags = directive["flags"]
    width = int(directive["width"] or 0)
    precision = None if directive["precision"] is None else int(directive["precision"] or 0)
    check_length(max(width, precision or 0))
    verb = directive["verb"]
    if verb == "v":
        flags = flags.replace("+", "")
    text = _with_verb(verb, value, flags, width, precision)
    if text is not None:
        return text
    if value is None:
        return f"%!{verb}(<nil>)"
    return f"%!{verb}({type_name(type(value))}={_with_verb('v', value, flags, width, precision)})"


def _with_verb(
    verb: str, value: Value, flags: str, width: int, precision: int | None
) -> str | None:
    """Return None if the verb does not apply to the value."""
    if verb == "T":
        return _padded(type_name(type(value)), flags, width)
    match value:
        case bool():
            return _padded(text_of(value), flags, width) if verb in "tv" else None
        case int() if verb in "dvxXob":
            digits = format(abs(value), "d" if verb == "v" else verb)
            if precision is not None:
                digits = digits.lstrip("0").zfill(precision)
                flags = flags.replace("0", "")
            prefix = _BASE_PREFIXES.get(verb, "") if "#" in flags else ""
            return _signed(prefix + digits, flags, width, is_negative=value < 0)
        case int() if verb == "c":
            is_character = 0 <= value < 0xD800 or 0xE000 <= value <= 0x10FFFF
            return _padded(chr(value) if is_character else "\ufffd", flags, width)
        case float() if verb in "vfFeEgG":
            return _float(verb, value, flags, width, precision)
        case int() | float():
            return None
        case str() if verb in "xX":
            digits = value.encode()[:precision].hex()
            return _padded(digits.upper() if verb == "X" else digits, flags, width)
    if verb == "q" and value is not None:
        return _padded(
            f'"{_MAY_NEED_ESCAPE.sub(_escape, text_of(value)[:precision])}"', flags, width
        )
    if verb == "v" or (verb == "s" and value is not None):
        return _padded(text_of(value)[:precision], flags, width)
    return None


def _float(verb: str, value: float, flags: str, width: int, precision: int | None) -> str:
    if not math.isfinite(value):
        return _padded(text_of(value), flags.replace("0", ""), width)
    if verb in "vgG" and precision is None:
        digits = text_of(abs(value)).upper() if verb == "G" else text_of(abs(value))
    else:
        digits = format(
            abs(value), f".{6 if precision is None else precision}{verb.replace('v', 'g')}"
        )
    return _signed(digits, flags, width, is_negative=math.copysign(1, value) < 0)


def _signed(digits: str, flags: str, width: int, *, is_negative: bool) -> str:
    sign = "-" if is_negative else next((flag for flag in "+ " if flag in flags), "")
    if "0" in flags and "-" not in flags:
        digits = digits.rjust(width - len(sign), "0")
    return _padded(sign + digits, flags, width)


def _padded(text: str, flags: str, width: int) -> str:
    return text.ljust(width) if "-" in flags else text.rjust(width, "0" if "0" in flags else " ")


def _escape(found: re.Match[str]) -> str:
    character = found[0]
    if character in _ESCAPES:
        return f"\\{_ESCAPES[character]}"
    if character.isprintable():
        return character
    code = ord(character)
    if code < 0x80:
        return f"\\x{code:02x}"
    return f"\\u{code:04x}" if code <= 0xFFFF else f"\\U{code:08x}"
