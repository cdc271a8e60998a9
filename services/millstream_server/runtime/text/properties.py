"""Reads files with ``key=value`` lines, as Kafka and other Java programs use them."""

import re
from collections.abc import Iterator

from millstream.shared.text.decoding import with_line_feeds
from millstream.shared.text.slips import character_slip, literal_value_slip

_COMMENT = ("#", "!")
# Whitespace is a separator only after a dotted key, so that a line of prose is an error.
_PAIR = re.compile(r"([^=:\s]+)\s*[=:](.*)|([^=:\s]+\.\w+)\s(.*)", re.DOTALL)
# Java writes these escapes when it saves properties.
_ESCAPED = re.compile(r"\\([:=#!])")
_NEXT_SETTING = re.compile(r"[a-z]+(?:\.[a-z0-9]+)+\s*=")


def parse_properties(text: str) -> Iterator[tuple[int, str, str, str | None]]:
    """Yield the line, the name, the value and the probable mistake of each ``key=value``,
    ``key: value`` or ``key value``. Comments, continued lines and escaped separators are as in
    ``java.util.Properties``; other backslashes are kept as they are. Raises ValueError."""
    for number, parts in _logical_lines(text):
        line = "".join(parts)
        pair = _PAIR.fullmatch(line)
        if pair is None:
            advice = "; a comment begins with #" if line.startswith((";", "//")) else ""
            raise ValueError(f"line {number} is not key=value{advice}")
        name, written = pair[1] or pair[3], (pair[2] or pair[4] or "").strip()
        if slip := character_slip(name):
            raise ValueError(f"line {number} has {slip}")
        slip = literal_value_slip(written)
        if any(map(_NEXT_SETTING.match, parts[1:])):
            slip = "a backslash at its end, so the next line becomes part of it; remove it"
        yield number, name, _ESCAPED.sub(r"\1", written), slip


def _logical_lines(text: str) -> Iterator[tuple[int, list[str]]]:
    """Yield the first line number and the parts of each logical line. A line that ends in an odd
    number of backslashes continues on the next line, whose leading blanks are dropped. Comments
    never continue."""
    lines = enumerate(with_line_feeds(text).split("\n"), 1)
    for number, line in lines:
        parts = [line.lstrip()]
        if parts[0].startswith(_COMMENT):
            continue
        while (len(parts[-1]) - len(parts[-1].rstrip("\\"))) % 2:
            _, following = next(lines, (0, ""))
            parts[-1:] = parts[-1][:-1], following.lstrip()
        if "".join(parts).strip():
            yield number, parts
