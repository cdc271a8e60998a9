"""Recognizes logfmt in many texts, as ``logfmt_layer`` does for one."""

from collections.abc import Iterator, Set
from functools import partial

import numpy as np

from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.lists import booleans_of
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.columns.texts import CharacterClass, Texts, matching
from millstream_server.logs.fields.bulk.layers.groups import LayerGroup, groups_of
from millstream_server.logs.fields.bulk.layers.json_formats import with_messages
from millstream_server.logs.fields.bulk.members.flat import MemberTexts, TextMembers
from millstream_server.logs.fields.bulk.members.pair_tokens import PairNames, PairTokens
from millstream_server.logs.fields.parsing.layers import LOGFMT, logfmt_layer
from millstream_server.logs.fields.parsing.pairs import WHOLE_LOGFMT, unescaped

_NAME = CharacterClass(r"[\w.-]").regex
_BARE = CharacterClass(r'[^\s"]').regex
_PAIR = rf'{_NAME}+=(?:"(?:[^"\\]|\\(?s:.))*"|{_BARE}*)'
# ``WHOLE_LOGFMT`` for ``Texts.array``.
_WHOLE = rf"^{_PAIR}(?: +{_PAIR})* *\n$"
# Compiling the pattern takes longer than testing fewer texts in Python's engine.
_RE2_TEXTS_MIN = 512


def logfmt_groups(rows: Integers, texts: Texts) -> Iterator[LayerGroup]:
    """Yield the layers of the texts that are logfmt. ``rows`` has the row of each text."""
    indexes = np.flatnonzero(consist_of_pairs(texts))
    if not len(indexes):
        return
    names = PairNames(texts.take(indexes))
    tokens = PairTokens(names)
    # In logfmt, single quotes are part of a value.
    needs_parser = tokens.is_unsure_row.copy()
    needs_parser[names.rows[tokens.is_token & tokens.is_single_quoted]] = True
    group = with_messages(LOGFMT, rows[indexes], ExactPairs(names, tokens))
    has_message = booleans_of(group.inner) & ~needs_parser
    if has_message.any():
        yield group.only(has_message)
    others = indexes[needs_parser]
    yield from groups_of(rows[others], list(map(logfmt_layer, texts.take(others).items)))


def consist_of_pairs(texts: Texts) -> Booleans:
    """Return the texts that ``WHOLE_LOGFMT`` matches."""
    if len(texts) < _RE2_TEXTS_MIN:
        return booleans_of(map(WHOLE_LOGFMT.fullmatch, texts.items))
    return matching(texts.array, _WHOLE)


class ExactPairs(TextMembers):
    """The values of logfmt."""

    def __init__(self, names: PairNames, tokens: PairTokens) -> None:
        super().__init__(len(names.texts))
        self.names = names
        self.tokens = tokens
        self.is_escaped = tokens.is_double_quoted & tokens.containing("\\")

    @property
    def keys(self) -> Set[str]:
        """The names before the equals signs."""
        return self.names.names

    def _extract(self, key: str) -> MemberTexts:
        tokens = self.tokens
        signs = self.names.signs_of(key)
        signs = signs[tokens.is_token[signs]]
        values = self.names.texts.coded_slices(tokens.starts[signs], tokens.ends[signs])
        values = values.converted(self.is_escaped[signs], partial(map, unescaped))
        return MemberTexts(self.names.rows[signs], values)
