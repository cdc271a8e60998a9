"""Divides one text with the expression of a rule.

The expression is tried on the first line of the text, so that no field swallows a stack trace. The
further lines then continue the message. A format of several lines matches the whole text instead.
"""

import re
from functools import cached_property, lru_cache
from typing import Any

from msgspec.structs import replace

from millstream_server.logs.fields.extraction.names import EXCEPTION
from millstream_server.logs.fields.parsing.json_object import parse_object
from millstream_server.logs.fields.parsing.keys import MESSAGE
from millstream_server.logs.fields.parsing.layers import ABSENT_VALUES, Layer
from millstream_server.logs.formats.folding import fold
from millstream_server.logs.formats.level_names import RANKS, rank_of
from millstream_server.logs.formats.rows import ParserFormat
from millstream_server.logs.formats.table import TEXT_FORMATS
from millstream_server.logs.parsers.definitions.expression_parts import parts_of
from millstream_server.logs.parsers.definitions.expressions import describes_object
from millstream_server.logs.parsers.definitions.rule import ANY_REST, ParserRule

#: The format in the table whose codes give a parser's HTTP statuses their levels.
STATUS_FORMAT = "access"
#: The rank for each HTTP status.
STATUS_RANKS = {
    status: RANKS[level]
    for row in TEXT_FORMATS
    if row.name == STATUS_FORMAT and row.codes
    for level, codes in reversed([*row.codes.levels.items()])  # The first level that fits applies.
    for status in filter(re.compile(codes).fullmatch, map("{:03}".format, range(1000)))
}
_ABSENT_BYTES = [value.encode() for value in ABSENT_VALUES if value is not None]
_REQUEST_FIELDS = ("path", "request", "uri", "url")
_INTERPRETED_FIELDS = ("level", "status", MESSAGE)
# `%(levelname)-5.5s` writes WARNI. Each of these contains a level's name, which a search requires.
_TRUNCATED_RANKS = {
    name[:length]: RANKS[name] for name in ("warning", "critical") for length in range(5, len(name))
}


class CompiledRule:
    """A rule that is ready for matching."""

    def __init__(self, rule: ParserRule, *, is_for_objects: bool = False) -> None:
        self.rule = rule
        #: The texts are valid JSON, so their values have its escapes.
        self.is_for_objects = is_for_objects
        self.writes_json = describes_object(rule.expression)
        self.format = ParserFormat(
            name=f"parser:{rule.name}",
            title=rule.name,
            samples=(),
            quotes_request=_describes_access_line(rule),
        )
        #: The fields of the rule's layers. The message is their inner text instead.
        self.field_names = frozenset(name for _, name in rule.groups) - {MESSAGE}
        if self.writes_json:
            self.field_names |= {EXCEPTION}
        #: The rank for each of the program's own level names, which are folded.
        self.ranks = {name: RANKS[level] for name, level in rule.levels}

    def fields_in(self, text: str) -> dict[str, str] | None:
        """Return the fields of a text, including its message, or None if it does not match."""
        data = text.encode("utf-8", "surrogatepass")
        spans = self.spans_in(data)
        if spans is None:
            return None
        return {
            name: data[start:end].decode("utf-8", "replace") for name, (start, end) in spans.items()
        }

    def spans_in(self, data: bytes) -> dict[str, tuple[int, int]] | None:
        """Like ``fields_in``, but return the position of each field in an encoded text."""
        first_line, line_break, _ = data.partition(b"\n")
        found = self._regex.search(first_line.removesuffix(b"\r"))
        is_continued = bool(line_break) and found is not None
        if line_break and found is None:
            found = self._regex.search(data)
        if found is None:
            return None
        spans = {}
        if is_continued and self.writes_json:  # Python writes a traceback after the closing brace.
            spans[EXCEPTION] = (len(first_line) + 1, len(data))
            is_continued = False
        for number, name in self._numbered_groups:
            start, end = found.span(number)
            if name == MESSAGE and is_continued and start < end:
                end = len(data)
            if data[start:end] not in _ABSENT_BYTES:
                spans[name] = (start, end)
        return spans

    def layer_of(self, text: str) -> Layer | None:
        """Return the layer of a text that matches. Without a message, it shows the whole text."""
        fields: dict[str, Any] | None = self.fields_in(text)
        if fields is None:
            return None
        if self.is_for_objects:
            fields = {name: _unescaped(value) for name, value in fields.items()}
        for name in self.rule.list_fields:
            if name in fields:
                fields[name] = list_values(fields[name])
        message = fields.pop(MESSAGE, text)
        rank = self.implied_rank(fields.get("level", ""), fields.get("status", ""))
        return Layer(self.format, fields, message, None, rank, divides_object=self.is_for_objects)

    def for_text(self, is_object: bool) -> "CompiledRule":
        """Return the rule for a whole JSON object, or else this rule."""
        return self._for_objects if is_object else self

    @cached_property
    def _for_objects(self) -> "CompiledRule":
        """A member keeps its own value, so most groups with the name of a member are omitted."""
        rule = self.rule
        groups = tuple(
            (group, name)
            for group, name in rule.groups
            if name in _INTERPRETED_FIELDS or f'"{name}"' not in rule.expression
        )
        return CompiledRule(replace(rule, groups=groups), is_for_objects=True)

    def implied_rank(self, level: str, status: str) -> int | None:
        """Return ``Layer.rank``, given these two fields. A missing field is empty."""
        rank = self.ranks.get(fold(level), _TRUNCATED_RANKS.get(fold(level))) if level else None
        if rank is None and self.rule.has_status_level and rank_of(level) is None:
            return STATUS_RANKS.get(status)
        return rank

    @cached_property
    def ends_with_message(self) -> bool:
        """True if the message is always the rest of the text."""
        groups = [group for group, name in self.rule.groups if name == MESSAGE]
        last_parts = [part.text for part in parts_of(self.rule.expression)[-1:]]
        return len(groups) == 1 and last_parts == [f"(?P<{groups[0]}>{ANY_REST})"]

    @cached_property
    def first_line_rule(self) -> "CompiledRule | None":
        """The rule for a line that lacks the end of the format, because its message continues."""
        expression = self.rule.first_line_expression
        if not expression:
            return None
        groups = tuple(pair for pair in self.rule.groups if f"(?P<{pair[0]}>" in expression)
        return CompiledRule(replace(self.rule, expression=expression, groups=groups))

    @cached_property
    def _regex(self) -> Any:
        import re2  # type: ignore[import-untyped]  # on first use, since it slows the start

        options = re2.Options()
        options.log_errors = False
        return re2.compile(self.rule.expression.encode(), options)

    @cached_property
    def _numbered_groups(self) -> list[tuple[int, str]]:
        numbers = self._regex.groupindex
        return [(numbers[group.encode()], name) for group, name in self.rule.groups]


def list_values(text: str) -> str | list[str]:
    """Return the values in one of ``list_fields``. A single value remains a text."""
    values = text.replace(" : ", ", ").split(", ")
    return text if len(values) == 1 else [each for each in values if each not in ABSENT_VALUES]


@lru_cache(maxsize=1024)
def compiled_rule(rule: ParserRule) -> CompiledRule:
    """Return the compiled form of a rule, which all sets with the rule share."""
    return CompiledRule(rule)


def _unescaped(value: str) -> str:
    members = parse_object(f'{{"":"{value}"}}') if "\\" in value else None
    return members[""] if members and len(members) == 1 else value


def _describes_access_line(rule: ParserRule) -> bool:
    names = {name for _, name in rule.groups}
    return rule.has_status_level or ("status" in names and not names.isdisjoint(_REQUEST_FIELDS))
