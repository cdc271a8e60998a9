"""Reads a piece of a JSON line that was pasted into a query: an object, or one of its members."""

import json
import re
from collections.abc import Iterator
from typing import Any, NamedTuple

from millstream_server.logs.columns.cells import CellTable, MatchVerdict
from millstream_server.logs.fields.line_field import LineField
from millstream_server.logs.fields.members import as_text
from millstream_server.logs.fields.parsed_line import ParsedLine
from millstream_server.logs.fields.places import Place, Role, Source
from millstream_server.logs.fields.values import LineValues
from millstream_server.search.language.terms import Equals, FieldCondition

_JSON = json.JSONDecoder(parse_int=str, parse_float=str, parse_constant=str, strict=False)
_KEY = re.compile(r'(?:\{\s*+)?("(?:[^"\\]|\\.)++")\s*+:\s*+')
# A selection often includes the punctuation after the last value.
_END = re.compile(r'[}\]]*+(?:,(?=")|,?(?![^\s)]))')


class PastedJson(NamedTuple):
    """The values of a piece of JSON under their dotted names, and the position after it."""

    values: list[tuple[str, str]]
    end: int


class HasMember(Equals):
    """``"name": value``. A pasted piece lacks the keys around it, so it matches at any depth."""

    def __init__(self, name: str, value: str) -> None:
        super().__init__(_FieldAtAnyDepth(name), value)

    def decide(self, table: CellTable) -> MatchVerdict:
        """Decide nothing, because a column lacks the values at other depths."""
        return table.undecided()

    def conditions(self) -> Iterator[FieldCondition]:
        """Yield nothing, because a matching line need not have a field of this name."""
        return iter(())


class _FieldAtAnyDepth(LineField):
    def read(self, line: ParsedLine) -> LineValues:
        texts = super().read(line).texts(with_mentions=True)
        whole = f"{self.name}."
        # Each value comes with the ends of the name that remain after the keys above it.
        pending: list[tuple[Any, list[str]]] = [(layer.fields, []) for layer in line.layers]
        while pending:
            value, ends = pending.pop()
            if isinstance(value, dict):
                for key, inner in value.items():
                    step = f"{key}."
                    rests = [end[len(step) :] for end in (whole, *ends) if end.startswith(step)]
                    pending.append((inner, rests))
            elif isinstance(value, list):
                pending += [(element, ends) for element in value]
            elif "" in ends:
                texts.append(as_text(value))
        place = Place(Source.COMPUTED)
        return LineValues([(place, text) for text in texts], {place: Role.VARIANT})


def pasted_json_at(text: str, start: int) -> PastedJson | None:
    """Return the consecutive members that begin at ``start``, or None if there is no such JSON."""
    values: list[tuple[str, str]] = []
    end = at = start
    while key := _KEY.match(text, at):
        try:
            value, at = _JSON.raw_decode(text, key.end())
            leaves = list(_leaves(_JSON.decode(key[1]), value))
        except (ValueError, RecursionError):
            break
        closing = _END.match(text, at)
        if not closing or not all(name.isprintable() for name, _ in leaves):
            break
        values += leaves
        end = closing.end()
        rest = text[end:].lstrip()
        at = len(text) - len(rest)
        if not closing[0].endswith(","):
            end = at + 1 if rest.startswith("}") else end
            break
    return PastedJson(values, end) if values else None


def _leaves(name: str, value: Any) -> Iterator[tuple[str, str]]:
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from _leaves(f"{name}.{key}", inner)
    elif isinstance(value, list):
        for element in value:
            yield from _leaves(name, element)
    else:
        yield name, value if isinstance(value, str) else json.dumps(value)
