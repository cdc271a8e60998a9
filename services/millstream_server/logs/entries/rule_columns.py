"""Applies the expression of a user's parser to many lines at once.

The results are those of ``CompiledRule.fields_in``, as a sparse column for each field.
"""

from collections.abc import Mapping
from functools import lru_cache, partial
from itertools import compress, repeat
from operator import methodcaller, not_
from typing import Any

from millstream_server.logs.entries.sparse_columns import mapped
from millstream_server.logs.fields.parsing.layers import ABSENT_VALUES
from millstream_server.logs.formats.text import COLOUR
from millstream_server.logs.parsers.definitions.rule import ParserRule

_is_absent = frozenset(ABSENT_VALUES).__contains__


class RuleMatches:
    """The texts that a rule matches. No text may have a line break."""

    def __init__(self, rule: ParserRule, texts: Mapping[int, str]) -> None:
        self._groups = rule.groups
        self._regex = _compiled(rule.expression)
        data = map(str.encode, texts.values(), repeat("utf-8"), repeat("surrogatepass"))
        matches = list(map(self._regex.search, data))
        #: The texts that match.
        self.texts = dict(compress(texts.items(), matches))
        self._matches = list(filter(None, matches))

    def field(self, name: str) -> dict[int, str]:
        """Return the values of a field, for the texts that have one."""
        column: dict[int, str] = {}
        for group, field in self._groups:
            if field == name:
                number = self._regex.groupindex[group.encode()]
                parts = [match[number] or b"" for match in self._matches]
                values = list(map(bytes.decode, parts, repeat("utf-8"), repeat("replace")))
                is_present = map(not_, map(_is_absent, values))
                column.update(compress(zip(self.texts, values, strict=True), is_present))
        return column


def visible_texts(texts: dict[int, str]) -> dict[int, str]:
    """Like ``visible_text`` for each text."""
    joined = "".join(texts.values())
    if not any(map(joined.__contains__, ("\x1b", "#033", "\ufeff", "\r", "\n"))):
        return texts
    uncoloured = mapped(partial(COLOUR.sub, ""), texts)
    unmarked = mapped(methodcaller("removeprefix", "\ufeff"), uncoloured)
    return mapped(methodcaller("rstrip", "\r\n"), unmarked)


@lru_cache(maxsize=256)
def _compiled(expression: str) -> Any:
    import re2  # type: ignore[import-untyped]  # on first use, since it slows the start

    options = re2.Options()
    options.log_errors = False
    return re2.compile(expression.encode(), options)
