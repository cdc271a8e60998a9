"""Takes consecutive lines out of their containers' wrappers, with loops that run in C."""

from collections.abc import Hashable
from itertools import accumulate, count
from operator import attrgetter, or_

from millstream_server.logs.entries.containers import (
    UnwrappedLine,
    container_lines,
    may_any_be_wrapped,
    may_be_wrapped,
)
from millstream_server.logs.entries.sparse_columns import filled, where, without

_NO_WRAPPER = UnwrappedLine(None, "")


class UnwrappedLines:
    """Columns with a value for each line."""

    def __init__(self, texts: list[str]) -> None:
        #: The lines without their wrappers. A line with an unusual wrapper is blank here.
        self.texts = texts
        #: For each line, a line with the same stream, prefix and headers.
        self.wrappers = [_NO_WRAPPER] * len(texts)
        #: A stream is identified by the index of its first line.
        self.streams = [0] * len(texts)
        #: False if no line has a wrapper.
        self.has_wrappers = may_any_be_wrapped(texts)
        if self.has_wrappers:
            self._unwrap()

    def _unwrap(self) -> None:
        size = len(self.texts)
        candidates = where(may_be_wrapped, dict(enumerate(self.texts)))
        inner_texts, wrappers = container_lines(candidates)
        # An unusual line may belong to any stream, so all streams restart there.
        unusual = dict.fromkeys(without(candidates, inner_texts), "")
        is_unusual = list(map(unusual.__contains__, range(size)))
        sections = accumulate(map(or_, is_unusual, [False, *is_unusual]))
        self.texts = list(map((inner_texts | unusual).get, count(), self.texts))
        self.wrappers = filled(wrappers, size, _NO_WRAPPER)
        streams = zip(sections, map(attrgetter("stream"), self.wrappers), strict=True)
        first_lines: dict[Hashable, int] = {}
        self.streams = list(map(first_lines.setdefault, streams, count()))
