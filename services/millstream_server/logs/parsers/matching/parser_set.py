"""The parsers of one topic, and the layer that they give a line.

Take Docker's JSON around ``E|17|no stock``, with the header ``service=billing``. The built-in
formats find one layer. The header selects the parser ``billing``, whose expression matches the text
within that layer, and gives the second. Built-in formats then apply to the message ``no stock``.
"""

from collections import defaultdict
from collections.abc import Iterable
from functools import lru_cache
from operator import attrgetter

from msgspec import msgpack

from millstream_server.logs.fields.extraction.locations import Occurrence
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.parsing.layers import LAYERS_MAX, Layer, layers_from
from millstream_server.logs.formats.folding import fold
from millstream_server.logs.parsers.definitions.rule import ParserRule
from millstream_server.logs.parsers.matching.compiled_rule import compiled_rule
from millstream_server.logs.parsers.matching.conditions import (
    ConditionTexts,
    condition_texts,
    is_selected,
)
from millstream_server.logs.parsers.matching.inherited_levels import inherited_levels
from millstream_server.logs.parsers.matching.own_texts import carried_layers, texts_for

# This is no list of rules, so a release without events fails instead of reading them as logs.
_ENCODED_EVENTS = msgpack.encode("events")


class ParserSet:
    """An immutable set of rules. Of those that select and match a line, the first applies. A set
    without rules is false, even if it ``reads_events``."""

    def __init__(self, rules: Iterable[ParserRule] = (), *, reads_events: bool = False) -> None:
        #: Every record is an event, as in a topic with ``search.mode=events``. No rule applies.
        self.reads_events = reads_events
        self.rules = () if reads_events else tuple(sorted(rules, key=attrgetter("name")))
        self.compiled = tuple(map(compiled_rule, self.rules))
        #: The form in which scans, jobs and sealed files have the set. Empty for ``NO_PARSERS``.
        self.encoded = msgpack.encode(self.rules) if self.rules else b""
        if reads_events:
            self.encoded = _ENCODED_EVENTS
        self.field_names = frozenset(name for each in self.compiled for name in each.field_names)
        #: The fields that the conditions test.
        self.tested_fields = sorted(
            {test.field for rule in self.rules for tests in rule.alternatives for test in tests}
        )
        # Most conditions require an exact value, so a line need not be tested against all rules.
        self._by_value: dict[tuple[str, str], list[int]] = defaultdict(list)
        self._unindexed: set[int] = set()
        for number, rule in enumerate(self.rules):
            for tests in rule.alternatives:
                exact = [test for test in tests if len(test.pieces) == 1 and not test.is_negated]
                if exact:
                    self._by_value[exact[0].field, exact[0].pieces[0]].append(number)
                else:
                    self._unindexed.add(number)

    @staticmethod
    @lru_cache(maxsize=64)
    def decode(encoded: bytes) -> "ParserSet":
        """Reverse ``encoded``. Raises ValidationError for the attributes of a later release."""
        if encoded == _ENCODED_EVENTS:
            return ONLY_EVENTS
        return ParserSet(msgpack.decode(encoded, type=list[ParserRule])) if encoded else NO_PARSERS

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ParserSet) and self.encoded == other.encoded

    def __hash__(self) -> int:
        return hash(self.encoded)

    def __len__(self) -> int:
        return len(self.rules)

    def selecting(self, texts: ConditionTexts) -> list[int]:
        """Return the ascending indexes of the rules whose conditions a line meets."""
        numbers = self._unindexed.copy()
        for field, values in texts.items():
            for value in values:
                numbers.update(self._by_value.get((field, fold(value)), ()))
        return [number for number in sorted(numbers) if is_selected(self.rules[number], texts)]

    def layers_of(self, plain: ParsedLine) -> list[Layer]:
        """Return the layers of a line, given the same line without any parser."""
        for number in self.selecting(condition_texts(plain, self.tested_fields)):
            built_in = carried_layers(plain)
            for own in texts_for(self.compiled[number], plain.text, built_in):
                layer = self.compiled[number].for_text(own.is_object).layer_of(own.text)
                if layer is not None:
                    inner = [layer] if layer.inner == own.text else layers_from(layer)
                    return [*built_in[: own.depth], *inner][:LAYERS_MAX]
        return plain.layers

    def inherited_levels(self, line: ParsedLine) -> list[Occurrence]:
        """Return the level that the layer of a parser takes from the built-in formats."""
        return inherited_levels(line)


NO_PARSERS = ParserSet()
ONLY_EVENTS = ParserSet(reads_events=True)
