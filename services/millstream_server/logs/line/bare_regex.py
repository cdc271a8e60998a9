"""Searches with RE2 without the Python code that google-re2 runs for each call.

That code takes twice as long as the search of a line. It decodes positions and builds a match
object, which loops over many lines of bytes do not need.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

#: Takes a text and the range to search. Returns the span of the match, and of each group.
SpanSearch = Callable[[bytes, int, int], list[tuple[int, int]]]
#: The span of a match or a group that was not found.
NO_SPAN = (-1, -1)


def span_search(regex: Any) -> SpanSearch:
    """Return the search of a regular expression that ``re2.compile`` has returned."""
    import re2  # type: ignore[import-untyped]  # on first use, since it slows the start

    return partial(regex._regexp.Match, re2._re2.RE2.Anchor.UNANCHORED)
