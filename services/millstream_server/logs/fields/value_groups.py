"""Finds the spellings of one value among many texts, without NumPy, because the broker does too."""

from collections.abc import Sequence
from itertools import compress, count, repeat
from operator import not_

from millstream_server.logs.fields.numbers import in_group_notation
from millstream_server.logs.formats.folding import fold_all

#: Every number consists of these characters.
NUMBER_SIGNS = "0123456789.eE+-"


def group_texts(texts: Sequence[str]) -> list[str]:
    """Return ``in_group_notation(fold(text))`` for each text."""
    if all(map(str.isdecimal, texts)):
        return list(texts)
    folded = list(map(str.lower, texts) if all(map(str.isascii, texts)) else fold_all(texts))
    for index in compress(count(), map(not_, map(str.lstrip, folded, repeat(NUMBER_SIGNS)))):
        text = folded[index]
        if "e" in text or ("." in text and text[-1] == "0"):
            folded[index] = in_group_notation(text)
    return folded
