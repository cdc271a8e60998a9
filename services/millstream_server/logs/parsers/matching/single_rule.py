"""Tries one rule on one line, regardless of the parsers that the line already has."""

from typing import NamedTuple

from millstream_server.logs.fields.extraction.layer_levels import layer_rank
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.parsing.layers import Layer
from millstream_server.logs.parsers.definitions.rule import ParserRule
from millstream_server.logs.parsers.matching.compiled_rule import compiled_rule
from millstream_server.logs.parsers.matching.conditions import condition_texts, is_selected
from millstream_server.logs.parsers.matching.own_texts import texts_for


class RuleMatch(NamedTuple):
    """The result of a rule for a line that its format matches."""

    #: The part of the line that the format describes.
    text: str
    #: In the order of the format, including the message.
    fields: dict[str, str]
    #: The index in ``LEVELS`` of the level that the fields state.
    rank: int | None


def match_line(rule: ParserRule, line: ParsedLine) -> RuleMatch | None:
    """Apply the format of a rule to a line, and ignore its condition."""
    compiled = compiled_rule(rule)
    for _, text, _ in texts_for(compiled, line.text, line.without_parsers().layers):
        fields = compiled.fields_in(text)
        if fields is not None:
            rank = compiled.implied_rank(fields.get("level", ""), fields.get("status", ""))
            return RuleMatch(text, fields, layer_rank(Layer(compiled.format, fields, rank=rank)))
    return None


def unwrapped_text(rule: ParserRule, line: ParsedLine) -> str:
    """Return the text that a format should describe, or the whole line if it has no such text."""
    texts = texts_for(compiled_rule(rule), line.text, line.without_parsers().layers)
    return texts[0].text if texts else line.text


def meets_condition(rule: ParserRule, line: ParsedLine) -> bool:
    """True if the condition of a rule selects a line."""
    names = {test.field for tests in rule.alternatives for test in tests}
    return is_selected(rule, condition_texts(line.without_parsers(), names))
