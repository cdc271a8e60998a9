"""Parses the settings of a node or a client, from TOML or from a ``.properties`` file."""

import re
import tomllib
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from millstream.shared.text.decoding import decode_text, with_line_feeds
from millstream.shared.text.reporting import warn_once
from millstream.shared.text.slips import (
    escape_slip,
    line_slip,
    pasted_value_slip,
)
from millstream_server.runtime.text.properties import parse_properties

_TOML_KEY = r"""[\w.\-"' \t]++"""
_TOML_LINE = re.compile(rf"\s*+(?:\[({_TOML_KEY})\]|({_TOML_KEY})=\s*+([^\s#]*+))")
_CLOCK_TIME = re.compile(r"\d+:\d\d")
_LEADING_ZERO = re.compile(r"[-+]?0\d")
_TEXT_ENDINGS = (".id", ".rack", "username", "password", "token")


class Setting(NamedTuple):
    """A setting of a file. ``place`` names the file and the line."""

    name: str
    value: Any
    place: str


def parse_settings(
    data: bytes, source: str, *, is_toml: bool, standard_name: Callable[[str], str] = str
) -> list[Setting]:
    """Return the settings of a file, and warn about probable mistakes. Of several settings with the
    same ``standard_name``, the last one applies. Raises ValueError."""
    if is_toml:
        found = list(_toml_settings(with_line_feeds(decode_text(data))))
    else:
        found = list(parse_properties(decode_text(data, fallback="latin-1")))
    settings = []
    earlier: dict[str, tuple[int, Any]] = {}
    for line, name, value, slip in found:
        place = f"{source}, line {line}" if line else source
        settings.append(Setting(name, value, place))
        if slip:
            warn_once(place, f"the value has {slip}")
        first_line, first_value = earlier.get(standard_name(name), (line, value))
        if first_value != value:
            where = f" in line {first_line}" if first_line and first_line != line else ""
            warn_once(place, f"{name} is also set{where}, and only this value applies")
        earlier[standard_name(name)] = line, value
    return settings


def _toml_settings(text: str) -> Iterator[tuple[int, str, Any, str | None]]:
    """Yield each setting as ``parse_properties`` does. The line is 0 inside an inline table."""
    try:
        table = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise ValueError(_toml_problem(text, error)) from None
    written = _toml_lines(text)
    for path, value in _flatten(table, ()):
        name = ".".join(path)
        line, typed = written.get(path, (0, ""))
        yield line, name, value, _toml_slip(name, value, typed)


def _flatten(
    table: Mapping[str, Any], prefix: tuple[str, ...]
) -> Iterator[tuple[tuple[str, ...], Any]]:
    for name, value in table.items():
        if isinstance(value, Mapping):
            yield from _flatten(value, (*prefix, name))
        else:
            yield (*prefix, name), value


def _toml_lines(text: str) -> dict[tuple[str, ...], tuple[int, str]]:
    """Return the line of each key and the first word of its value, which tomllib does not keep."""
    written = {}
    table: tuple[str, ...] = ()
    for number, line in enumerate(text.split("\n"), 1):
        if found := _TOML_LINE.match(line):
            parts = re.findall(r""""([^"]*)"|'([^']*)'|([\w-]+)""", found[1] or found[2])
            path = tuple(map("".join, parts))
            if found[1]:
                table = path
            else:
                written[(*table, *path)] = number, found[3]
    return written


def _toml_slip(name: str, value: object, typed: str) -> str | None:
    if isinstance(value, str):
        is_escaped = typed.startswith('"') and not typed.startswith('"""')
        return pasted_value_slip(value) or (escape_slip(value) if is_escaped else None)
    is_respelled = typed and isinstance(value, int | float) and typed != str(value).lower()
    if is_respelled and name.replace("_", ".").endswith(_TEXT_ENDINGS):
        return "no quotes, so it is read as a number and loses its spelling; put it in quotes"
    return None


def _toml_problem(text: str, error: tomllib.TOMLDecodeError) -> str:
    """Add the cause to an error of tomllib, which reports only what it expected."""
    lines = text.rstrip().split("\n")
    position = re.search(r"at line (\d+)", str(error))
    number = min(int(position[1]), len(lines)) if position else len(lines)
    line = lines[number - 1]
    name, equals, value = map(str.strip, line.partition("="))
    if str(error).startswith("Cannot overwrite a value"):
        subject = name if equals else "a setting"
        return f"{subject} is set a second time in line {number}; remove one of the two lines"
    if slip := line_slip(line, value):
        return f"line {number} has {slip}"
    if _LEADING_ZERO.match(value) and not _CLOCK_TIME.match(value):
        return f"line {number} has a number with a leading zero; remove it, or quote the value"
    if value.startswith('"') and "\\" in value:
        return f"line {number} has a backslash between double quotes; use single quotes"
    return (
        f'{error}; in TOML, a text such as "30d" needs quotes, and a switch is true or false; for '
        "key=value lines, the file's name must end in .properties"
    ).replace("(at end of document", f"(at line {number}")
