"""Chooses the fields and the values that a listing keeps when there are too many."""

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from millstream_server.logs.fields.own_values.value_groups import group_texts
from millstream_server.logs.fields.parsing.numbers import in_group_notation
from millstream_server.logs.formats.folding import fold
from millstream_server.search.terms.values import EXACT_MARK, digest

FIELDS_MAX = 1000
#: The values of all fields in a listing. A caller who asks for more gets fewer of each field.
VALUES_MAX = 50_000
#: A value keeps this many of its spellings, from which its label is chosen.
SPELLINGS_MAX = 4
# A *family* consists of names that differ only in IDs. This many of its names have priority.
_FAMILY_SIZE = 20
# Keys such as user names do not look like IDs, so only this many names in one object have priority.
_SIBLINGS = 200
_ID = re.compile(r"(?<![^\W_])(?:[^\W\d_]*+\d[^\W_]*+|[a-fA-F]{4,}+(?![^\W_]))")


def surplus_fields(lines: Mapping[str, int]) -> list[str]:
    """Return the names to drop, given the number of lines with each. The rarest names of large
    families go first, so that IDs do not displace a rare field."""
    if len(lines) <= FIELDS_MAX:
        return []
    families: Counter[str] = Counter()
    parents: Counter[str] = Counter()
    ranks = {}
    for name in sorted(lines, key=lambda name: (-lines[name], name)):
        family = _ID.sub("0", name)
        families[family] += 1
        if families[family] > _FAMILY_SIZE:
            ranks[name] = 2
        else:
            parent = name.partition(".")[0]
            parents[parent] += 1
            ranks[name] = int(parents[parent] > _SIBLINGS)
    return sorted(ranks, key=ranks.__getitem__)[FIELDS_MAX:]


def values_per_field(sizes: Iterable[int], total: int) -> int:
    """Return the highest limit for each field under which all have at most ``total`` values."""
    ascending = sorted(sizes)
    left = total
    for index, size in enumerate(ascending):
        share = left // (len(ascending) - index)
        if size > share:
            return share
        left -= size
    return total


def kept_per_field(sizes: Sequence[int], usual_total: int, top: int) -> int:
    """Like ``values_per_field``, but exceed ``usual_total`` to list the ``top`` values of each."""
    return max(values_per_field(sizes, usual_total), min(top, values_per_field(sizes, VALUES_MAX)))


def identity(label: str) -> str:
    """Return a text that the spellings of a value have in common. A result of ``exact`` has no
    other spelling."""
    if "…" in label:
        return f"…{digest(label)}"
    return label if label.startswith(EXACT_MARK) else in_group_notation(fold(label))


def identities(labels: Iterable[str]) -> list[str]:
    """Return ``identity`` for each label."""
    texts = list(labels)
    found = group_texts(texts)
    joined = "".join(texts)
    if "…" not in joined and EXACT_MARK not in joined:
        return found
    return [
        identity(text) if "…" in text or EXACT_MARK in text else key
        for text, key in zip(texts, found, strict=True)
    ]
