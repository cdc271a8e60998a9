"""Lists the statistics that a count asks for."""

import re
from collections.abc import Iterable

# A comma separates statistics, except within quotes or parentheses.
_STATISTIC = re.compile(r'(?:"(?:[^"\\]|\\.)*"|\([^()"]*\)|[^,])+')


def statistic_names(stats: str | Iterable[str], top_by: str) -> list[str]:
    """Return the distinct statistics that a count needs. Each text may name several."""
    texts = [stats] if isinstance(stats, str) else stats
    names = [name.strip() for text in texts for name in _STATISTIC.findall(text) or [text]]
    return [name for name in dict.fromkeys([*names, top_by.strip()]) if name != "count"]
