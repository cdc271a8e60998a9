"""Compiles the regular expressions of LogQL.

A compiled expression takes up to 1 MiB, and a worker keeps the pipelines of many queries. A stage
therefore keeps only the text, and calls ``regex_for`` or ``capturing_regex_for`` for each use. The
caches of these functions bound the memory of all queries together.
"""

import re
from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import Any

from millstream_server.search.terms.patterns import Regex, compile_regex

#: The most regular expressions in one query. All of them fit into the caches.
REGEXES_MAX = 256
_REFERENCE = re.compile(r"\$(?:\$|(\w+)|\{(\w+)\})")
_GROUP_NUMBER = re.compile("0|[1-9][0-9]{0,7}")
_CONTINUATION_BYTES = range(0x80, 0xC0)

#: The text of each group of a match, beginning with the whole match.
Groups = Sequence[str]


class CapturingRegex:
    """A regular expression in RE2's syntax whose groups capture, as in Go's package ``regexp``."""

    def __init__(self, text: str) -> None:
        """Raises ValueError if RE2 rejects the pattern."""
        self._compiled = compile_regex(text, captures=True)
        self.group_count: int = self._compiled.groups
        #: The number of each named group.
        self.numbers: dict[str, int] = {
            name.decode(): number for name, number in self._compiled.groupindex.items()
        }

    def first_match(self, text: str) -> Groups | None:
        """Return the groups of the first match."""
        found = self._compiled.search(text.encode("utf-8", "replace"))
        return None if found is None else _groups_of(found)

    def whole_match(self, text: str) -> Groups | None:
        """Return the groups, if the pattern matches a text from its start to its end."""
        found = self._compiled.fullmatch(text.encode("utf-8", "replace"))
        return None if found is None else _groups_of(found)

    def split(self, text: str) -> Iterator[tuple[str, Groups | None]]:
        """Yield each match with the text before it, and finally the rest with None. As in Go, an
        empty match directly after another match does not count.

        RE2's ``finditer`` and ``sub`` count such matches, and in bytes they find empty matches
        within a character. Filtering the matches of ``finditer`` in a ``str`` takes 1.3 to 1.4
        times the CPU time (lines of the fleet benchmark, interleaved rounds).
        """
        data = text.encode("utf-8", "replace")
        position = 0
        previous_end = None
        while position <= len(data) and (found := self._compiled.search(data, position)):
            start, end = found.span()
            if end != previous_end:
                yield data[previous_end:start].decode("utf-8", "replace"), _groups_of(found)
            previous_end = end
            position = max(end, start + 1)
            while position < len(data) and data[position] in _CONTINUATION_BYTES:
                position += 1
        yield data[previous_end:].decode("utf-8", "replace"), None

    def expansion(self, replacement: str, groups: Groups) -> Iterator[str]:
        """Yield the pieces of a replacement, in which ``$1``, ``$name`` and ``${name}`` stand for
        groups, and ``$$`` for a dollar sign. An unknown group is empty."""
        position = 0
        for reference in _REFERENCE.finditer(replacement):
            yield replacement[position : reference.start()]
            position = reference.end()
            name = reference[1] or reference[2]
            if name is None:
                yield "$"
                continue
            number = int(name) if _GROUP_NUMBER.fullmatch(name) else self.numbers.get(name)
            if number is not None and number < len(groups):
                yield groups[number]
        yield replacement[position:]


regex_for = lru_cache(maxsize=REGEXES_MAX)(Regex)
capturing_regex_for = lru_cache(maxsize=REGEXES_MAX)(CapturingRegex)


def _groups_of(found: Any) -> Groups:
    return [(group or b"").decode("utf-8", "replace") for group in (found[0], *found.groups())]
