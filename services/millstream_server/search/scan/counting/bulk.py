"""Names and adds up many groups at once, without NumPy, because the broker does this too.

A count by client address may have a group for nearly every line, so these loops run in C.
"""

import re
from collections.abc import Hashable, Iterable, Sequence
from functools import partial
from hashlib import blake2b
from itertools import compress, count, repeat
from operator import add, methodcaller
from typing import TypeVar

from millstream_server.search.language.values import digest

_Key = TypeVar("_Key", bound=Hashable)
_hash = partial(blake2b, digest_size=len(digest("")) // 2)
# Only a number or a text outside ASCII has another normalized form than its lower case.
_UNUSUAL = re.compile(
    r"-?[0-9]++(?:(?:\.[0-9]++)?[eE].*|\.[0-9]++(?<=0))|[\x00-\x7f]*+.+", re.DOTALL
)


def digests_of(texts: Sequence[str]) -> list[str]:
    """Return ``digest`` for each text."""
    encoded = map(str.encode, map(str.lower, texts), repeat("utf-8"), repeat("surrogatepass"))
    digests = list(map(methodcaller("hexdigest"), map(_hash, encoded)))
    for index in compress(count(), map(_UNUSUAL.fullmatch, texts)):
        digests[index] = digest(texts[index])
    return digests


def series_names(digests: Sequence[Sequence[str]], group_count: int) -> list[str]:
    """Return ``series_of`` for each group, given the digests of each field's values."""
    return list(map(" ".join, zip(*digests, strict=True))) if digests else [""] * group_count


def add_counts(totals: dict[_Key, int], keys: Sequence[_Key], counts: Iterable[int]) -> None:
    """Add a count to the total of each key. A key may occur more than once."""
    # Each sum is computed only after the previous one has been stored.
    sums = map(add, map(totals.get, keys, repeat(0)), counts)
    dict.update(totals, zip(keys, sums, strict=True))
