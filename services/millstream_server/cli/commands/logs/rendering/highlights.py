"""Marks the text that a query matched, and shortens long values without hiding that text."""

import re
from collections.abc import Collection, Iterable, Iterator

from millstream_server.cli.commands.logs.rendering.terminal_text import DIM, MATCH, Fragment
from millstream_server.runtime.text.control_characters import visible

# The number of characters that are kept on each side of a match in a shortened value.
_SURROUNDING = 40


class Highlights:
    """Locates a hit's matches, which the broker reports as texts without positions.

    A match that equals the whole value of a field probably comes from a condition such as
    ``status=500``, so it is not marked inside other values, except as a whole word of the message.
    """

    def __init__(self, matches: Iterable[str], values: Collection[str]) -> None:
        lowered = {value.lower() for value in values}
        longest_first = sorted(set(matches), key=len, reverse=True)
        self._whole = {match.lower() for match in longest_first} & lowered
        parts = [re.escape(text) for text in longest_first if text.lower() not in self._whole]
        whole_words = [rf"(?<!\w){re.escape(text)}(?!\w)" for text in sorted(self._whole)]
        self._in_values = _any_of(parts)
        self._in_message = _any_of(parts + whole_words)

    def has(self, value: str) -> bool:
        """True if a part of the value is marked."""
        return next(self._ranges(value, self._in_values), None) is not None

    def fragments(
        self, value: str, style: str, length_max: int | None, *, is_message: bool = False
    ) -> list[Fragment]:
        """Return a value as safe text with its matches marked. Of a value that is longer than
        ``length_max``, only the beginning and the surroundings of the first match remain."""
        pattern = self._in_message if is_message else self._in_values
        kept = [(0, len(value))]
        if length_max is not None and len(value) > length_max + _SURROUNDING:
            kept = [(0, length_max)]
            start, end = next(self._ranges(value, pattern), (0, 0))
            if start - _SURROUNDING > length_max:
                kept.append((start - _SURROUNDING, end + _SURROUNDING))
            elif end > length_max:
                kept = [(0, end + _SURROUNDING)]
        fragments = []
        shown = 0
        for start, end in (*kept, (len(value), len(value))):
            if start > shown:
                fragments.append(Fragment(f"…[+{start - shown:,}]", DIM))
            fragments += self._marked(value[start:end], style, pattern)
            shown = end
        return fragments

    def _marked(self, text: str, style: str, pattern: re.Pattern[str] | None) -> list[Fragment]:
        fragments = []
        at = 0
        for start, end in self._ranges(text, pattern):
            fragments += [
                Fragment(visible(text[at:start]), style),
                Fragment(visible(text[start:end]), MATCH),
            ]
            at = end
        return [
            fragment
            for fragment in (*fragments, Fragment(visible(text[at:]), style))
            if fragment.text
        ]

    def _ranges(self, text: str, pattern: re.Pattern[str] | None) -> Iterator[tuple[int, int]]:
        if text.lower() in self._whole:
            yield 0, len(text)
        elif pattern is not None:
            yield from (found.span() for found in pattern.finditer(text))


def _any_of(expressions: list[str]) -> re.Pattern[str] | None:
    return re.compile("|".join(expressions), re.IGNORECASE) if expressions else None
