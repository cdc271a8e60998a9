"""Counts the lines of a small sample that have each field."""

from collections import Counter
from typing import NamedTuple

import numpy as np

from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.extraction.names import STANDARD_NAMES
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.parsing.pairs import WHOLE_LOGFMT

_SENTENCE_LENGTH_MAX = 160


class NameCounts(NamedTuple):
    """The number of lines for each field. In a log line, an alias counts as its core field."""

    lines: Counter[str]
    #: The lines in which the field is only a pair in a long sentence, which is slow to extract.
    in_long_sentences: Counter[str]


def count_names(lines: RawLines) -> NameCounts:
    """Parse the lines one by one, except for huge ones."""
    counts: Counter[str] = Counter()
    in_long_sentences: Counter[str] = Counter()
    for line in map(lines.line, np.flatnonzero(~lines.is_huge).tolist()):
        names = line.names()
        for layer in line.layers:
            names.discard(layer.inner_key)
            for key in layer.lifted_keys:
                names = {name for name in names if name.partition(".")[0] != key}
        counts.update(
            names if line.is_event else {STANDARD_NAMES.get(name, name) for name in names}
        )
        in_long_sentences.update(_names_only_in_long_sentence(line))
    return NameCounts(counts, in_long_sentences)


def _names_only_in_long_sentence(line: ParsedLine) -> set[str]:
    """Return the names of a line's pairs, if its message is long and is not logfmt."""
    message = next(iter(line.messages()), "")
    if len(message) <= _SENTENCE_LENGTH_MAX or WHOLE_LOGFMT.fullmatch(message):
        return set()
    pairs = line.pairs().pairs
    return set(pairs).difference(dict(line.headers), *(layer.fields for layer in line.layers))
