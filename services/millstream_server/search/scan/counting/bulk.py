"""Names and adds up many groups at once, without NumPy, because the broker does this too.

A count by client address may have a group for nearly every line, so these loops run in C.
"""

from collections.abc import Hashable, Iterable, Iterator, Sequence
from functools import partial
from hashlib import blake2b
from itertools import compress, count, repeat
from operator import add, not_

from millstream_server.logs.fields.own_values.value_groups import group_texts
from millstream_server.search.terms.groups import label_for
from millstream_server.search.terms.values import ABBREVIATION_LENGTH, digest, has_other_notation

_hash = partial(blake2b, digest_size=len(digest("")) // 2)
# Without its digits and its sign, a number with a fraction or an exponent begins with one of these.
_NUMBER_REMAINS = (b"\n.\n", b"\ne", b"\n.e")


def digests_of(texts: Sequence[str]) -> list[str]:
    """Return ``digest`` for each text."""
    encoded = map(str.encode, group_texts(texts), repeat("utf-8"), repeat("replace"))
    digests = list(map(blake2b.hexdigest, map(_hash, encoded)))
    for index in _outside_ascii(texts):  # These may be abbreviations, or have marks or surrogates.
        digests[index] = digest(texts[index])
    return digests


def other_notations(texts: Sequence[str]) -> list[int]:
    """Return the indexes of the texts that pass ``has_other_notation``."""
    if not _may_have_fractions(texts):
        return []
    return list(compress(count(), map(has_other_notation, texts)))


def _may_have_fractions(texts: Sequence[str]) -> bool:
    joined = "\n".join(["", *texts, ""]).encode("utf-8", "replace")
    remains = joined.lower().translate(None, b"-0123456789")
    return any(start in remains for start in _NUMBER_REMAINS)


def labels_for(texts: Sequence[str]) -> list[str]:
    """Return ``label_for`` for each text. Most texts are their own label."""
    labels = list(texts)
    too_long = compress(count(), map(ABBREVIATION_LENGTH.__lt__, map(len, texts)))
    for index in {*too_long, *_outside_ascii(texts)}:
        labels[index] = label_for(texts[index])
    return labels


def _outside_ascii(texts: Sequence[str]) -> Iterator[int]:
    if not all(map(str.isascii, texts)):
        yield from compress(count(), map(not_, map(str.isascii, texts)))


def series_names(digests: Sequence[Sequence[str]], group_count: int) -> list[str]:
    """Return ``series_of`` for each group, given the digests of each field's values."""
    return list(map(" ".join, zip(*digests, strict=True))) if digests else [""] * group_count


def add_counts[Key: Hashable](
    totals: dict[Key, int], keys: Sequence[Key], counts: Iterable[int]
) -> None:
    """Add a count to the total of each key. A key may occur more than once."""
    # Each sum is computed only after the previous one has been stored.
    sums = map(add, map(totals.get, keys, repeat(0)), counts)
    dict.update(totals, zip(keys, sums, strict=True))
