"""Runs ``| logfmt`` on many lines, for one label at a time.

RE2 finds the lines that spell the key. A second pattern then skips whole words up to the first pair
with that key and a value, so that ``msg="a user=x" user=kim`` gives ``kim``.
"""

import re
from functools import lru_cache
from operator import itemgetter

import numpy as np

from millstream_server.logs.columns.lists import booleans_of, containing, identical_to, objects_of
from millstream_server.logs.columns.text_column import TextColumn
from millstream_server.logs.fields.loki.streams import sanitized
from millstream_server.logs.formats.table.shared import QUOTED
from millstream_server.search.logql.columns.label_values import LabelValues
from millstream_server.search.logql.pipeline.parsers import unquoted
from millstream_server.search.logql.syntax import tree

_IN_WORD = r"[^\x00- ]"
_IN_KEY = r'[^\x00- ="]'
_BECOMES_UNDERSCORE = r'[^\x00- ="0-9A-Za-z]'
_WORD = rf'(?>{_IN_KEY}++="{QUOTED}"(?!{_IN_WORD})|{_IN_WORD}++)'
_VALUE = rf'(?:"(?!")({QUOTED})"|({_IN_KEY}++))(?!{_IN_WORD})'


def logfmt_values(stage: tree.Logfmt, lines: TextColumn, name: str) -> LabelValues:
    """Return one label of a stage that is not strict."""
    values = LabelValues.missing(len(lines))
    keys = [key for label, key in stage.extractions if label == name]
    patterns = list(filter(None, map(_key_pattern, keys if stage.extractions else [name])))
    if not patterns:
        return values
    key = f"(?:{'|'.join(patterns)})"
    has_key = lines.matching(f"{key}=")
    results = list(map(_pair_pattern(key).match, lines.only(has_key).texts()))
    rows = np.flatnonzero(has_key)[booleans_of(results)]
    matches = list(filter(None, results))
    texts = objects_of(map(itemgetter(1), matches), len(rows))
    is_bare = identical_to(texts, None)
    texts[is_bare] = objects_of(map(itemgetter(2), matches), len(rows))[is_bare]
    is_escaped = containing(texts.tolist(), "\\") & ~is_bare
    literals = map('"{}"'.format, texts[is_escaped])
    texts[is_escaped] = objects_of(map(unquoted, literals), int(is_escaped.sum()))
    is_malformed = identical_to(texts, None)
    values.texts[rows[~is_malformed]] = texts[~is_malformed]
    values.is_unsure[rows[is_malformed]] = True
    return values


def _key_pattern(wanted: str) -> str | None:
    """Return a pattern, for both ``re`` and RE2, of the keys that are or become a name."""
    if sanitized(wanted) != wanted:
        return re.escape(wanted) if re.fullmatch(f"{_IN_KEY}+", wanted) else None
    pattern = wanted.replace("_", _BECOMES_UNDERSCORE)
    if re.match("_[0-9]", wanted):  # A key that begins with a digit gets an underscore.
        return pattern.replace(_BECOMES_UNDERSCORE, f"{_BECOMES_UNDERSCORE}?", 1)
    return pattern


@lru_cache(maxsize=256)
def _pair_pattern(key: str) -> re.Pattern[str]:
    return re.compile(rf"[\x00- ]*+(?:{_WORD}[\x00- ]++)*?{key}={_VALUE}", re.DOTALL)
