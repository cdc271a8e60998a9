"""Parses the settings of a node or a client, from TOML or from a ``.properties`` file.

No message quotes a value or an invalid line, because it may be a secret.
"""

import logging
import re
import tomllib
from collections.abc import Callable, Iterator, Mapping
from functools import cache
from typing import Any, NamedTuple

from millstream.shared.text_files import decode_text

_log = logging.getLogger(__name__)
# To Java, every line is a setting. Here, a space is a separator only after a dotted name.
_NAMED_VALUE = re.compile(r"\s*+(?:[\w.-]++\s*+[=:]|[\w-]++\.[\w.-]++[ \t]++\S)", re.ASCII)
_IN_QUOTES = re.compile(r"""(["']).*\1""")
# All backslashes but those that continue a line, or that Java writes before one of `:=#!`.
_LITERAL_BACKSLASHES = re.compile(r"(?:\\\\)++(?=\\?$)|\\(?![:=#!]|$)", re.MULTILINE)


class Setting(NamedTuple):
    """A setting of a file. ``place`` names the file, and the line of a property."""

    name: str
    value: Any
    place: str


def parse_settings(
    data: bytes,
    source: str,
    *,
    is_toml: bool,
    standard_name: Callable[[str], str] = str,
    parse_float: Callable[[str], object] = float,
) -> list[Setting]:
    """Return the settings of a file. Of several settings with the same ``standard_name``, the last
    one applies, as in Kafka. Raises ValueError."""
    text = decode_text(data)
    if is_toml:
        settings = [Setting(*pair, source) for pair in _flatten(_toml_table(text, parse_float))]
    else:
        settings = list(_properties(text, source))
    values: dict[str, Any] = {}
    for name, value, place in settings:
        if values.get(standard_name(name), value) != value:
            warn_about_duplicate(place, name)
        values[standard_name(name)] = value
    return settings


def warn_about_duplicate(place: str, name: str) -> None:
    """Warn that the value at a place replaces an earlier value of the same setting."""
    _warn(place, f"{name} is set more than once, and the last value applies")


def no_break_space_note(text: str) -> str:
    """Return an addition to a syntax error, for the one cause that an editor does not show."""
    before, space, _ = text.partition("\xa0")
    return space and f"; line {before.count('\n') + 1} has a no-break space (U+00A0)"


@cache  # A command may read its settings several times.
def _warn(place: str, problem: str) -> None:
    _log.warning("warning: %s: %s", place, problem)


def _toml_table(text: str, parse_float: Callable[[str], object]) -> dict[str, Any]:
    try:
        return tomllib.loads(text, parse_float=parse_float)
    except tomllib.TOMLDecodeError as error:
        raise ValueError(
            f"{error}{no_break_space_note(text)}. In TOML, each line is a [table], a # comment or "
            "key = value, each key appears once, a text such as '30d' needs straight quotes, and a "
            "number has no leading zero. For Java's format, the file's name must end in .properties"
        ) from None


def _flatten(table: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    for name, value in table.items():
        if isinstance(value, Mapping):
            yield from _flatten(value, f"{prefix}{name}.")
        else:
            yield prefix + name, value


def _properties(text: str, source: str) -> Iterator[Setting]:
    """Java would turn ``C:\\temp`` into a tab and drop the backslash of ``\\.``, which changes a
    path, a password or a regex unnoticed. Such backslashes are therefore escaped first."""
    import javaproperties  # It takes 50 ms, because it also imports urllib and XML.

    line = 1
    for element in javaproperties.parse(_LITERAL_BACKSLASHES.sub(r"\g<0>\g<0>", text)):
        if isinstance(element, javaproperties.KeyValue):
            if not _NAMED_VALUE.match(element.source):
                note = no_break_space_note(text)
                raise ValueError(f"line {line} is not key=value, or a comment with #{note}")
            setting = Setting(element.key, element.value.strip(), f"{source}, line {line}")
            if _IN_QUOTES.fullmatch(setting.value):
                _warn(setting.place, "the quotes are part of the value")
            elif " # " in setting.value.expandtabs():
                _warn(setting.place, "the comment is part of the value; give it its own line")
            yield setting
        line += element.source.count("\n")
