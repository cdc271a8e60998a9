"""The term that finds the lines of a log pattern."""

import re
from collections.abc import Iterator
from functools import lru_cache

from millstream_server.logs.columns.cells import CellTable, MatchVerdict
from millstream_server.logs.derived_fields.fields import PATTERN, field_for
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.logs.patterns.novelty import without_names
from millstream_server.logs.patterns.signatures import Signature, former_text, signature_of
from millstream_server.logs.patterns.words import Phrase
from millstream_server.search.terms.in_group import InGroup
from millstream_server.search.terms.term import FieldCondition, Term
from millstream_server.search.terms.values import quoted_value

#: The internal name under which a table may have the text of each line's signature.
PATTERN_CELLS = field_for(PATTERN, ()).name
_SPELLED = re.compile(r"[^\W\d_]{3,}")
_REQUIRED_WORDS_MAX = 3


def template_condition(text: str, *, is_exact: bool) -> str:
    """Return the term for a template, or for exactly one signature's text."""
    return f"@pattern{'===' if is_exact else '='}{quoted_value(text)}"


def level_condition(level: str) -> str:
    """Return the term for the lines with a signature's level."""
    return f"level={level.lower()}" if level else "NOT level>=trace"


def condition_for_id(signature: Signature) -> str:
    """Return a query that finds all lines with the ``pattern_id`` of a signature."""
    level, text = without_names(signature)
    return f"{level_condition(level)} {template_condition(text, is_exact=False)}"


class HasTemplate:
    """``@pattern=template``, or ``@pattern===text`` for exactly one signature's text. Both also
    match a line's own field of that name, through the term ``on_field``.

    An exception also matches its ``former_text``, which stored queries may have."""

    def __init__(self, text: str, on_field: Term, *, is_exact: bool) -> None:
        self._text = text
        self._template = None if is_exact else Phrase.of(text)
        self.on_field = on_field

    def accepts(self, signature: Signature) -> bool:
        """True if the lines with this signature match."""
        if self._text in (signature.text, former_text(signature.text)):
            return True
        template = None if signature.is_exception else self._template
        return bool(template and template.covers(Phrase.of(signature.text)))

    def matches(self, line: ParsedLine) -> bool:
        return self.accepts(signature_of(line)) or self.on_field.matches(line)

    def decide(self, table: CellTable) -> MatchVerdict:
        stored = table.test(PATTERN_CELLS, lambda cell: _accepts_text(self, cell.value or ""))
        return stored._replace(possible=stored.possible | self.on_field.decide(table).possible)

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        return self.on_field.matched_texts(line)

    def required(self) -> Requirements:
        if self._text.startswith("{"):  # A format may have renamed the members of the object.
            return ()
        words = sorted(dict.fromkeys(_SPELLED.findall(self._text)), key=len, reverse=True)
        return [[word, "@pattern"] for word in words[:_REQUIRED_WORDS_MAX]]

    def conditions(self) -> Iterator[FieldCondition]:
        return iter(())


class InPatternGroup(InGroup):
    """``@pattern===abbreviation``, for a signature's text or its ``former_text``."""

    def __init__(self, label: str) -> None:
        super().__init__(field_for(PATTERN, ()), label)

    def _accepts(self, text: str) -> bool:
        return super()._accepts(text) or super()._accepts(former_text(text))

    def _accepts_text(self, text: str, *, is_exact: bool) -> bool:
        accepts = super()._accepts_text
        return accepts(text, is_exact=is_exact) or accepts(former_text(text), is_exact=is_exact)


@lru_cache(maxsize=4096)  # Most patterns occur in every row group.
def _accepts_text(term: HasTemplate, text: str) -> bool:
    return term.accepts(Signature("", text))
