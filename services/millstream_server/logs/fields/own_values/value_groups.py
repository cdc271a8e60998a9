"""Finds the spellings of one value among many texts, without NumPy, because the broker does too."""

import re
from collections.abc import Iterator, Sequence
from operator import not_

from millstream_server.logs.fields.parsing.numbers import in_group_notation
from millstream_server.logs.formats.folding import fold, fold_all

# Every number consists of these characters.
_NUMBER_SIGNS = b"0123456789.eE+-"
# Joined texts are converted in one step, which takes a fraction of the time of one for each text.
_SEPARATOR = "\0"
# The numbers that may have another notation, each after a separator.
_OTHER_NOTATION = re.compile(r"\0((?=[-+0-9]*+[.e])[-+.0-9]*+(?:e[-+.0-9e]*+|(?<=0)))(?![^\0])")


def have_only_number_signs(texts: Sequence[str]) -> Iterator[bool]:
    """Yield for each text whether all its characters may occur in a number."""
    joined = _SEPARATOR.join(texts).encode("ascii", "replace")
    rests = joined.translate(None, _NUMBER_SIGNS).split(_SEPARATOR.encode())
    if len(rests) != len(texts):
        rests = [text.encode("ascii", "replace").lstrip(_NUMBER_SIGNS) for text in texts]
    return map(not_, rests)


def group_texts(texts: Sequence[str]) -> list[str]:
    """Return ``in_group_notation(fold(text))`` for each text."""
    if all(map(str.isdecimal, texts)):
        return list(texts)
    joined = _SEPARATOR.join(["", *texts])
    if joined.count(_SEPARATOR) != len(texts):
        return list(map(in_group_notation, fold_all(texts)))
    folded = joined.lower() if joined.isascii() else _SEPARATOR.join(["", *map(fold, texts)])
    grouped = _OTHER_NOTATION.sub(lambda found: _SEPARATOR + in_group_notation(found[1]), folded)
    return list(texts) if grouped == joined else grouped.split(_SEPARATOR)[1:]
