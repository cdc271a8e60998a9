"""Searches with RE2 without the Python code that google-re2 runs for each call.

That code adds about 3 µs to each line that ``millstream ship`` reads with a user's parser. The
library has no public call for many texts, and the command line does not depend on Arrow, so this
module uses private names. ``pyproject.toml`` allows only the tested versions. The names are also
tried before their first use, and the public call replaces them if they have changed.
"""

import warnings
from collections.abc import Callable
from functools import cache, partial
from typing import Any

#: Takes a text and the range to search. Returns the span of the match, and of each group.
SpanSearch = Callable[[bytes, int, int], list[tuple[int, int]]]
#: The span of a match or a group that was not found.
NO_SPAN = (-1, -1)


def span_search(regex: Any) -> SpanSearch:
    """Return the search of a regular expression that ``re2.compile`` has returned."""
    return _private_search(regex) if _private_search_works() else partial(_public_spans, regex)


def _private_search(regex: Any) -> SpanSearch:
    import re2  # type: ignore[import-untyped]  # on first use, since it slows the start

    return partial(regex._regexp.Match, re2._re2.RE2.Anchor.UNANCHORED)


def _public_spans(regex: Any, text: bytes, start: int, end: int) -> list[tuple[int, int]]:
    found = regex.search(text, start, end)
    return [found.span(group) if found else NO_SPAN for group in range(regex.groups + 1)]


@cache
def _private_search_works() -> bool:
    import re2

    regex = re2.compile(b"(a)?(b+)")
    trials = [(b"b-bbb", 1, 4), (b"-", 0, 1)]
    try:
        search = _private_search(regex)
        works = all(search(*trial) == _public_spans(regex, *trial) for trial in trials)
    except AttributeError, TypeError:
        works = False
    if not works:
        warnings.warn(
            "parsers are slower with this version of google-re2: `pip check` names the supported "
            "versions",
            RuntimeWarning,
            stacklevel=1,
        )
    return works
