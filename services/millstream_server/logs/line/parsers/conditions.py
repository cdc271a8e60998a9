"""Evaluates the conditions that select the lines of a parser."""

from collections.abc import Iterable, Mapping, Sequence

from millstream_server.logs.line.folding import fold
from millstream_server.logs.line.parsers.rule import FieldTest, ParserRule

#: ``LineField.condition_texts`` of one line, by field.
ConditionTexts = Mapping[str, Sequence[str]]


def is_selected(rule: ParserRule, texts: ConditionTexts) -> bool:
    """True if a line with these values meets the condition of a rule."""
    return any(
        all(has_value(test, texts[test.field]) != test.is_negated for test in tests)
        for tests in rule.alternatives
    )


def has_value(test: FieldTest, texts: Iterable[str]) -> bool:
    """True if one of the texts is the value of a test, regardless of its negation."""
    return any(_consists_of(fold(text), test.pieces) for text in texts)


def required_texts(rule: ParserRule) -> list[str]:
    """Return folded texts of which every selected line has one, in its value or its headers. The
    list has the empty text if the condition requires none."""
    texts = []
    for tests in rule.alternatives:
        pieces = [piece for test in tests if not test.is_negated for piece in test.pieces]
        texts.append(max(pieces, key=len, default=""))
    return texts


def _consists_of(text: str, pieces: Sequence[str]) -> bool:
    if len(pieces) == 1:
        return text == pieces[0]
    if not any(pieces):  # As in a query, `field=*` does not find null.
        return text != "null"
    first, *middle, last = pieces
    if not text.startswith(first):
        return False
    position = len(first)
    for piece in middle:
        position = text.find(piece, position)
        if position < 0:
            return False
        position += len(piece)
    return text.endswith(last, position)
