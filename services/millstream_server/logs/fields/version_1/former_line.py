"""Undoes the corrections of formats since version 0.5.0, for the policies of that version."""

import re
from collections.abc import Iterable
from functools import lru_cache

from msgspec.structs import replace

from millstream_server.logs.fields.extraction.locations import Occurrence
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.parsing.layers import (
    LAYERS_MAX,
    Layer,
    compiled_formats,
    is_object,
    layers_from,
    matched_layer,
)
from millstream_server.logs.fields.parsing.pairs import PairReadings, parse_pairs
from millstream_server.logs.formats.folding import fold
from millstream_server.logs.formats.level_names import rank_of
from millstream_server.logs.formats.table.shared import QUOTED
from millstream_server.logs.formats.text import visible_text
from millstream_server.logs.parsers.definitions.rule import ParserRule
from millstream_server.logs.parsers.matching.compiled_rule import CompiledRule
from millstream_server.logs.parsers.matching.parser_set import ParserSet

# The first group has the sign before a parameter of a URL, and the last an unquoted value.
_PAIR = re.compile(
    rf"""([?&])?(?<![\w.-])[\w.-]++=(?:"{QUOTED}"|"[^"]*+"|'[^'\n]*+'(?!\w)|(\S*+))""", re.DOTALL
)


class FormerLine(ParsedLine):
    """A line with the layers and the pairs that version 0.5.0 found in it."""

    __slots__ = ()

    def __init__(self, line: ParsedLine) -> None:
        super().__init__(line.topic, line.key, line.value, line.headers)
        self._take(self.layers)
        if isinstance(line.parsers, ParserSet) and not self.is_too_deep:
            parsers = _former_parsers(line.parsers.rules)
            self._take(parsers.layers_of(self))
            self.parsers = parsers

    def pairs(self) -> PairReadings:
        if self._pairs is None:
            self._pairs = parse_pairs(_PAIR.sub(_as_pair, self.pair_text))
        return self._pairs

    def _take(self, layers: list[Layer]) -> None:
        self._layers = _former_layers(layers, self.text)
        outermost = next(iter(self._layers), None)
        self.json = outermost if outermost and is_object(outermost.format) else None
        self._shape = self._pair_text = self._pairs = None


class _FormerRule(CompiledRule):
    """A rule did not apply to valid JSON, and knew no truncated level such as WARNI."""

    def __init__(self, rule: ParserRule) -> None:
        super().__init__(rule)
        self.writes_json = False

    def implied_rank(self, level: str, status: str) -> int | None:
        was_known = fold(level) in self.ranks or rank_of(level) is not None
        return super().implied_rank(level if was_known else "", status)


class _FormerParsers(ParserSet):
    """A parser hid the level that the built-in formats find."""

    def __init__(self, rules: Iterable[ParserRule]) -> None:
        super().__init__(rules)
        self.compiled = tuple(map(_FormerRule, self.rules))

    def inherited_levels(self, line: ParsedLine) -> list[Occurrence]:
        return []


_former_parsers = lru_cache(maxsize=64)(_FormerParsers)


def _as_pair(found: re.Match[str]) -> str:
    """A quoted or empty parameter was an ordinary pair, even if its quote only closed the URL."""
    return " " + found[0][1:] if found[1] and not found[2] else found[0]


def _former_layers(layers: list[Layer], text: str) -> list[Layer]:
    former: list[Layer] = []
    while layers and len(former) < LAYERS_MAX:
        layer, *layers = layers
        if layer.is_repaired:  # It has a no-break space or a trailing comma.
            layers = layers_from(matched_layer(text, text))
            continue
        if layer.implied is not None:
            layer = replace(layer, implied=None, rank=None)
        if layer.format.names_sender and "\\" in text:
            layer = _with_json_escapes(layer, text)
        former.append(layer)
        text = visible_text(layer.inner or "")
    return former


def _with_json_escapes(layer: Layer, text: str) -> Layer:
    """The structured data of RFC 5424 was read like any pairs."""
    for pattern, row, groups in compiled_formats(only_wrappers=False):
        if row is layer.format and (found := pattern.match(text)):
            pairs = parse_pairs(found.groupdict().get("_pairs") or "").pairs
            header = {name: layer.fields[name] for _, name in groups if name in layer.fields}
            return replace(layer, fields=layer.fields | pairs | header)
    return layer
