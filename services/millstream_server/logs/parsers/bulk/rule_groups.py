"""Divides many texts with the expression of one rule, as ``CompiledRule.layer_of`` does for one."""

from collections.abc import Iterator, Sequence, Set
from contextlib import suppress
from functools import cache, cached_property, lru_cache
from itertools import repeat
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.buffers import flag_array, flags_of, kernels, listed, numbers_of
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.lists import Objects, containing, identical_to, objects_of
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.columns.text_column import TextColumn
from millstream_server.logs.fields.bulk.layers.groups import LayerGroup, groups_of
from millstream_server.logs.fields.bulk.members.flat import MISSING
from millstream_server.logs.fields.parsing.keys import MESSAGE
from millstream_server.logs.fields.parsing.layers import ABSENT_VALUES
from millstream_server.logs.parsers.definitions.expression_parts import parts_of
from millstream_server.logs.parsers.definitions.rule import ParserRule
from millstream_server.logs.parsers.matching.compiled_rule import CompiledRule, list_values

# Arrow compiles the expression for each call, which takes longer than matching fewer texts.
_KERNEL_TEXTS_MIN = 24
_AS_MISSING = dict.fromkeys(ABSENT_VALUES, MISSING)
#: The last group of a head.
REST_GROUP = "rest_of_the_line"
_HEAD_FIELDS = ("message", "level", "status")
_TAIL_GROUPS_MIN = 3


def rule_groups(rule: CompiledRule, rows: Integers, texts: Objects) -> Iterator[LayerGroup]:
    """Yield the layers of the texts that match. ``rows`` has the row of each text."""
    is_left = np.ones(len(rows), bool)
    if len(rows) >= _KERNEL_TEXTS_MIN:
        is_one_line = ~containing(texts.tolist(), "\n")
        first_lines, further_lines = _divided_lines(rule, texts, ~is_one_line)
        is_tried = is_one_line | further_lines.astype(bool)
        if rule.is_for_objects:
            is_tried &= ~containing(texts.tolist(), "\\")
        # Arrow has its own version of RE2, and takes no lone surrogates.
        with suppress(pa.ArrowInvalid, UnicodeEncodeError):
            groups = _extracted(rule, np.flatnonzero(is_tried), first_lines[is_tried])
            is_left = ~(is_one_line & is_tried)
            for group in groups:
                is_left[group.rows] = False
                inner = group.inner + further_lines[group.rows]
                yield group._replace(rows=rows[group.rows], inner=inner)
    yield from groups_of(rows[is_left], list(map(rule.layer_of, texts[is_left])))


def _divided_lines(
    rule: CompiledRule, texts: Objects, has_lines: Booleans
) -> tuple[Objects, Objects]:
    """Return the start and the rest of each text. The rest is empty, unless it has further lines
    that simply continue the message of the first."""
    first_lines = texts.copy()
    further_lines: Objects = np.full(len(texts), "", object)
    for index in np.flatnonzero(has_lines).tolist() if rule.ends_with_message else ():
        text = texts[index]
        first_line = text[: text.index("\n")].removesuffix("\r")
        rest = text[len(first_line) :]
        # The message "-" would count as absent, and the rule replaces lone surrogates.
        if not first_line.endswith("-") and rest.isascii():
            first_lines[index] = first_line
            further_lines[index] = rest
    return first_lines, further_lines


def _extracted(rule: CompiledRule, rows: Integers, texts: Objects) -> list[LayerGroup]:
    column = TextColumn.of(texts.tolist())
    parts = divided(rule.rule)
    groups = []
    is_open = np.ones(len(rows), bool)
    if parts is not None:
        heads = kernels().extract_regex(column.array, parts.head)
        has_head = flags_of(heads.is_valid())
        is_match = TextColumn(heads.field(REST_GROUP)).matching(parts.tail, among=has_head)
        if is_match.any():
            members = _ExtractedGroups(rule, heads.filter(flag_array(is_match)), parts.tail)
            groups.append(members.as_layers(rows[is_match], texts[is_match]))
        is_open = has_head & ~is_match  # The tail may follow another match of the head.
    if is_open.any():
        matches = kernels().extract_regex(column.only(is_open).array, rule.rule.expression)
        indexes = np.flatnonzero(is_open)[flags_of(matches.is_valid())]
        if len(indexes):
            members = _ExtractedGroups(rule, matches.drop_null())
            groups.append(members.as_layers(rows[indexes], texts[indexes]))
    return groups


class _ExtractedGroups:
    """The fields in the matches of one rule. Each is converted when it is needed."""

    def __init__(self, rule: CompiledRule, matches: pa.Array, tail: str = "") -> None:
        """With a ``tail``, the matches are those of the head."""
        self._rule = rule
        self._matches = matches
        self._tail = tail

    def as_layers(self, rows: Integers, texts: Objects) -> LayerGroup:
        """Return the layers, given the row and the text of each match."""
        messages = self._named(MESSAGE)
        inner = np.where(identical_to(messages, MISSING), texts, messages)
        indexes = np.arange(len(rows))
        return LayerGroup(self._rule.format, rows, self, indexes, inner, self._ranks())

    @property
    def keys(self) -> Set[str]:
        return self._rule.field_names

    def values(self, key: str) -> Sequence[object]:
        texts: list[object] = self._named(key).tolist()
        if key not in self._rule.rule.list_fields:
            return texts
        values = {text: list_values(text) if isinstance(text, str) else text for text in set(texts)}
        return list(map(values.__getitem__, texts))

    @cached_property
    def _tail_matches(self) -> pa.Array:
        return kernels().extract_regex(self._matches.field(REST_GROUP), self._tail)

    def _group(self, name: str) -> pa.Array:
        is_in_tail = self._matches.type.get_field_index(name) < 0
        return (self._tail_matches if is_in_tail else self._matches).field(name)

    def _named(self, name: str) -> Objects:
        """Return the last group of a field that has a value, or ``MISSING``."""
        values = None
        for group, own_name in self._rule.rule.groups:
            if own_name == name:
                own = _decoded(self._group(group))
                values = (
                    own if values is None else np.where(identical_to(own, MISSING), values, own)
                )
        return objects_of(repeat(MISSING), len(self._matches)) if values is None else values

    def _ranks(self) -> Objects | None:
        """Return ``LayerGroup.ranks``."""
        rule = self._rule
        if not (rule.ranks or rule.rule.has_status_level):
            return None

        @cache
        def rank_for(level: object, status: object) -> object:
            texts = [text if isinstance(text, str) else "" for text in (level, status)]
            rank = rule.implied_rank(*texts)
            return MISSING if rank is None else rank

        ranks = map(rank_for, self.values("level"), self.values("status"))
        return objects_of(ranks, len(self._matches))


def _decoded(group: pa.Array) -> Objects:
    encoded = group.dictionary_encode()
    distinct = listed(encoded.dictionary, b"")
    texts = list(map(bytes.decode, distinct, repeat("utf-8"), repeat("replace")))
    return objects_of(map(_AS_MISSING.get, texts, texts), len(texts))[numbers_of(encoded.indices)]


class DividedExpression(NamedTuple):
    """Two expressions."""

    head: str
    tail: str


@lru_cache(maxsize=1024)
def divided(rule: ParserRule) -> DividedExpression | None:
    """Return the parts of a rule's expression, if it can be divided and that saves time.

    RE2 needs ten times as long to find groups as to find a match. Every search needs the message
    and the level, but few need the user agent. The *head* of an access line's expression therefore
    ends after the status, and captures the rest of the line. If the *tail* matches that rest, the
    whole expression has the same groups, because it prefers the same match of its head.
    """
    parts = () if REST_GROUP in rule.expression else parts_of(rule.expression)
    needed = {group for group, name in rule.groups if name in _HEAD_FIELDS}
    ends = [end for end, part in enumerate(parts, 1) if needed.intersection(part.groups)]
    border = max(ends, default=len(parts))
    tail_group_count = sum(len(part.groups) for part in parts[border:])
    if tail_group_count < _TAIL_GROUPS_MIN or any(part.looks_back for part in parts[border:]):
        return None
    head = "".join(part.text for part in parts[:border])
    tail = rule.expression.removeprefix(head)
    # Unlike `.*`, RE2 skips `\C*` without reading it.
    return DividedExpression(rf"{head}(?P<{REST_GROUP}>\C*)", rf"\A{tail}")
