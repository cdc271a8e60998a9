"""Finds the lines that are whole entries, with loops that run in C.

A line is a whole entry if it begins an entry, and the next line of its stream does too. Here that
holds for the second and the third line, which form a *run*::

    2026-01-05T10:20:30Z stdout F INFO started
    2026-01-05T10:20:30Z stdout F INFO paid
    2026-01-05T10:20:31Z stdout F INFO shipped
    2026-01-05T10:20:31Z stderr F slow disk
    2026-01-05T10:20:32Z stdout F ERROR cannot pay

The rules apply only after an entry of one line, because almost any line may continue a stack trace.
So the reader examines the lines of a stream one by one, until it finds such an entry.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import compress, count, pairwise, takewhile
from operator import and_, eq, itemgetter, not_, or_

from millstream_server.logs.entries.joining import (
    each_is_unrelated,
    each_surely_starts_entry,
    surely_starts_entry,
)
from millstream_server.logs.entries.parsed_starts import ParsedStarts
from millstream_server.logs.entries.sparse_columns import filled, values_at, where
from millstream_server.logs.entries.unwrapped_lines import UnwrappedLines

#: Returns True for each text that surely has a time.
TimeTest = Callable[[Sequence[str]], Iterable[bool]]


class RunFinder:
    """Finds the runs among consecutive lines of a source."""

    def __init__(
        self,
        lines: UnwrappedLines,
        times_ms: list[int | None],
        each_states_time: TimeTest,
        *,
        is_eligible: Iterable[bool],
        parsed: ParsedStarts | None,
    ) -> None:
        """A run has no blank line, and no line for which ``is_eligible`` is False. ``parsed`` is
        None if no parser selects any line."""
        self._texts = lines.texts
        self._streams = lines.streams
        # The streams whose last line is an entry of one line.
        self._settled: set[int] = set()
        followers: Sequence[int] = range(1, len(lines.texts) + 1)
        if lines.has_wrappers:
            starts, followers = self._starts_by_stream(each_states_time)
        elif parsed is not None and not parsed.unparsed:  # The parsers decide about every line.
            starts = [False] * len(lines.texts)
        else:
            starts = _each_starts_entry(lines.texts, times_ms)
        if parsed is not None:
            starts = parsed.each_starts_entry(starts, followers)
        self._is_eligible = [*is_eligible, False]
        self._parsed = parsed
        is_filled = map(bool, map(str.strip, lines.texts))
        begins = [*map(and_, starts, map(and_, is_filled, self._is_eligible)), False]
        self._is_whole = [*map(and_, begins, values_at(begins, followers)), False]

    def run_after(self, index: int, is_single_line: bool) -> slice:
        """Return the run, possibly empty, after a line that the reader has examined.
        ``is_single_line`` is True if that line began an entry."""
        if is_single_line:
            self._settled.add(self._streams[index])
        else:
            self._settled.discard(self._streams[index])
        start = index + 1
        if not self._is_whole[start]:
            return slice(start, start)
        whole = takewhile(self._is_whole.__getitem__, count(start))
        settled = takewhile(self._settled.__contains__, map(self._streams.__getitem__, whole))
        return slice(start, start + len(list(settled)))

    def texts_after(self, index: int) -> Iterator[str]:
        """Yield the directly following lines of a line's stream, while they are eligible and no
        parser has matched them."""
        indexes: Iterator[int] = takewhile(self._is_eligible.__getitem__, count(index + 1))
        if self._parsed is not None:
            indexes = takewhile(self._parsed.unparsed.__contains__, indexes)
        streams = map(self._streams.__getitem__, indexes)
        texts = map(self._texts.__getitem__, count(index + 1))
        in_stream = takewhile(self._streams[index].__eq__, streams)
        return map(itemgetter(1), zip(in_stream, texts, strict=False))

    def _starts_by_stream(self, each_states_time: TimeTest) -> tuple[list[bool], list[int]]:
        """Return whether each line begins an entry after an entry of one line, and the index of
        the next line of its stream. For a stream's last line, that is the number of lines."""
        size = len(self._texts)
        order = sorted(range(size), key=self._streams.__getitem__)
        texts = values_at(self._texts, order)
        starts = dict(zip(order, each_is_unrelated(texts), strict=True))
        doubtful = compress(zip(order, texts, strict=True), map(not_, starts.values()))
        events = where(surely_starts_entry, dict(doubtful))
        starts.update(zip(events, each_states_time(list(events.values())), strict=True))
        streams = values_at(self._streams, order)
        followers = dict(compress(pairwise(order), map(eq, streams, streams[1:])))
        return filled(starts, size, False), filled(followers, size, size)


def _each_starts_entry(texts: list[str], times_ms: list[int | None]) -> list[bool]:
    """Return True for each line that begins an entry after an entry of one line."""
    has_sign = each_surely_starts_entry(texts)
    if all(times_ms) and all(has_sign):
        return has_sign
    starts = map(and_, map(bool, times_ms), has_sign)
    return list(map(or_, starts, each_is_unrelated(texts)))
