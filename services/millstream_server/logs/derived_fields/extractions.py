"""An *extraction* finds fields in the text of a line, for one search.

``extract=<"took <ms> ms">`` gives the line ``{"msg": "query took 12 ms"}`` the field ``ms``. It
takes the first match in the message. Without one, it tries each text around the message.
"""

from collections.abc import Sequence
from functools import cached_property, lru_cache
from typing import Any, Literal

from millstream.shared.search.extractions import extraction_term
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine

EXTRACTIONS_MAX = 4
_LENGTH_MAX = 1000
_SYNTAXES: dict[str, Literal["pattern", "regex"]] = {"extract": "pattern", "extract_regex": "regex"}


class Extraction:
    """A compiled pattern or regular expression."""

    def __init__(self, keyword: str, text: str) -> None:
        """Raises ValueError with a message for users."""
        # Loading the notations would delay the start of every broker and worker.
        from millstream_server.logs.parsers.definitions.notations import compile_format

        if keyword not in _SYNTAXES:
            raise ValueError(f"{keyword!r} is not a kind of extraction")
        if len(text) + text.count("\\") + text.count('"') > _LENGTH_MAX:
            raise ValueError(f"an extraction has at most {_LENGTH_MAX} characters")
        if "\0" in text:
            raise ValueError("an extraction cannot contain a NUL character")
        rule = compile_format(_SYNTAXES[keyword], text, is_anchored=False)
        self.keyword = keyword
        self.text = text
        #: The extraction as a query spells it.
        self.term = extraction_term(keyword, text)
        self.expression = rule.expression
        #: As in ``ParserRule``.
        self.groups = rule.groups
        self.names = tuple(dict.fromkeys(name for _, name in rule.groups))

    @cached_property
    def _compiled(self) -> Any:
        import re2  # type: ignore[import-untyped]  # on first use, since it slows the start

        return re2.compile(self.expression.encode())

    def fields_in(self, line: ParsedLine) -> dict[str, str]:
        """Return the fields of a line. An empty value counts as missing."""
        texts = [*line.messages(), line.text] if line.json else line.messages()
        for text in texts:
            found = self._compiled.search(text.encode("utf-8", "replace"))
            if found is not None:
                values = ((name, found.group(group.encode())) for group, name in self.groups)
                return {name: value.decode("utf-8", "replace") for name, value in values if value}
        return {}


#: Returns a shared extraction, so that equal ones are compiled once.
extraction_for = lru_cache(maxsize=1024)(Extraction)


def extracted_names(extractions: Sequence[Extraction]) -> list[str]:
    """Return the distinct names of the fields of some extractions."""
    return list(dict.fromkeys(name for extraction in extractions for name in extraction.names))


def with_extractions(query: str, extractions: Sequence[Extraction]) -> str:
    """Return a query in which these extractions apply."""
    return " ".join([*(extraction.term for extraction in extractions), query])
