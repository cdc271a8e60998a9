"""Reads files with ``key=value`` lines, as Kafka and other Java programs use them."""

import re
from collections.abc import Iterator

_COMMENT = ("#", "!")
# Whitespace is a separator only after a dotted key, so that a line of prose is an error.
_PAIR = re.compile(r"([^=:\s]+)\s*[=:](.*)|([^=:\s]+\.\w+)\s(.*)", re.DOTALL)
# Java writes these escapes when it saves properties.
_ESCAPED = re.compile(r"\\([:=#!])")


def parse_properties(text: str) -> dict[str, str]:
    """Parse the text of a ``.properties`` file: ``key=value``, ``key: value`` or ``key value``.
    Comments, continued lines and escaped separators are as in ``java.util.Properties``; other
    backslashes are kept as they are. Raises ValueError."""
    out: dict[str, str] = {}
    for number, line in _logical_lines(text):
        pair = _PAIR.fullmatch(line)
        if pair is None:
            raise ValueError(f"line {number} is not key=value")
        out[pair[1] or pair[3]] = _ESCAPED.sub(r"\1", (pair[2] or pair[4] or "").strip())
    return out


def _logical_lines(text: str) -> Iterator[tuple[int, str]]:
    """Yield the first line number and the text of each logical line. A line that ends in an odd
    number of backslashes continues on the next line, whose leading blanks are dropped. Comments
    never continue."""
    lines = enumerate(text.replace("\r\n", "\n").replace("\r", "\n").split("\n"), 1)
    for number, line in lines:
        logical = line.lstrip()
        if not logical or logical.startswith(_COMMENT):
            continue
        while (len(logical) - len(logical.rstrip("\\"))) % 2:
            _, following = next(lines, (0, ""))
            logical = logical[:-1] + following.lstrip()
        if logical.strip():
            yield number, logical
