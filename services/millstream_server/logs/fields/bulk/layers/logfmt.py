"""Recognizes logfmt in many texts, as ``logfmt_layer`` does for one."""

from collections.abc import Iterator, Sequence, Set
from itertools import repeat

import numpy as np

from millstream_server.logs.columns.cells import Mask
from millstream_server.logs.columns.lists import Objects, mask_of, objects_of
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.columns.texts import CharacterClass, Texts, matching
from millstream_server.logs.fields.bulk.layers.groups import LayerGroup, groups_of
from millstream_server.logs.fields.bulk.layers.json_formats import with_messages
from millstream_server.logs.fields.bulk.members.flat import MISSING
from millstream_server.logs.fields.bulk.members.pair_tokens import PairNames, PairTokens
from millstream_server.logs.fields.json_object import RepeatedValues
from millstream_server.logs.fields.layers import LOGFMT, logfmt_layer
from millstream_server.logs.fields.pairs import WHOLE_LOGFMT, unescaped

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
    has_message = mask_of(group.inner) & ~needs_parser
    if has_message.any():
        yield group.only(has_message)
    others = indexes[needs_parser]
    yield from groups_of(rows[others], list(map(logfmt_layer, texts.take(others).items)))


def consist_of_pairs(texts: Texts) -> Mask:
    """Return the texts that ``WHOLE_LOGFMT`` matches."""
    if len(texts) < _RE2_TEXTS_MIN:
        return mask_of(map(WHOLE_LOGFMT.fullmatch, texts.items))
    return matching(texts.array, _WHOLE)


class ExactPairs:
    """The values of logfmt."""

    def __init__(self, names: PairNames, tokens: PairTokens) -> None:
        self.names = names
        self.tokens = tokens
        self.is_escaped = tokens.is_double_quoted & tokens.containing("\\")

    @property
    def keys(self) -> Set[str]:
        """The names before the equals signs."""
        return self.names.names

    def values(self, key: str) -> Sequence[object]:
        """Return the value of a name in each text, or ``MISSING``."""
        names = self.names
        tokens = self.tokens
        signs = names.signs_of(key)
        signs = signs[tokens.is_token[signs]]
        rows = names.rows[signs]
        values = objects_of(repeat(MISSING), len(names.texts))
        found = self.token_values(signs)
        values[rows] = found
        for row in set(rows[1:][rows[1:] == rows[:-1]].tolist()):
            start, end = rows.searchsorted([row, row + 1])
            values[row] = RepeatedValues(found[start:end])
        return values.tolist()  # type: ignore[no-any-return]

    def token_values(self, signs: Integers) -> Objects:
        """Return the value after each of some signs that begin a token."""
        texts = self.names.texts.slices(self.tokens.starts[signs], self.tokens.ends[signs])
        values = objects_of(texts, len(signs))
        escaped = np.flatnonzero(self.is_escaped[signs])
        values[escaped] = objects_of(map(unescaped, values[escaped]), len(escaped))
        return values
