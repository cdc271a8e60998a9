"""Parses the patterns of ``| pattern``, ``|>`` and ``!>``, such as ``[<level>] <_>: <message>``."""

import re
from typing import NamedTuple

UNNAMED = "_"
_CAPTURE = re.compile(r"<([A-Za-z_][A-Za-z0-9_]*)>")
_CAPTURES_MAX = 256


class LinePattern(NamedTuple):
    """The text at the start of a line, and then captures that alternate with texts."""

    prefix: str
    #: Each capture's name, and the text that ends it. Only the last text can be empty.
    captures: tuple[tuple[str, str], ...]

    @property
    def names(self) -> list[str]:
        """The labels that the pattern extracts."""
        return [name for name, _ in self.captures if name != UNNAMED]

    @property
    def literals(self) -> list[str]:
        """The texts before, between and after the captures."""
        return [self.prefix, *(literal for _, literal in self.captures)]


def parse_pattern(text: str) -> LinePattern:
    """Return the parts of a pattern. Raises ValueError."""
    prefix, *rest = _CAPTURE.split(text)
    pattern = LinePattern(prefix, tuple(zip(rest[::2], rest[1::2], strict=True)))
    if len(pattern.captures) > _CAPTURES_MAX:
        raise ValueError(f"it has more than {_CAPTURES_MAX} captures")
    for name, literal in pattern.captures[:-1]:
        if not literal:
            raise ValueError(f"another capture directly follows <{name}>; put a text between them")
    return pattern
