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

from collections.abc import Callable, Hashable, Iterable, Sequence
from itertools import accumulate, compress, count, pairwise, repeat, takewhile
from operator import and_, attrgetter, eq, le, not_, or_

from millstream_server.logs.entries.containers import UnwrappedLine, container_lines, may_be_wrapped
from millstream_server.logs.entries.joining import each_is_unrelated, surely_starts_entry
from millstream_server.logs.entries.sparse_columns import filled, values_at, where, without

#: Returns True for each text that surely has a time.
TimeTest = Callable[[Sequence[str]], Iterable[bool]]

_NO_WRAPPER = UnwrappedLine(None, "")


class RunFinder:
    """Finds the runs among consecutive lines of a source."""

    def __init__(
        self,
        texts: list[str],
        times_ms: list[int | None],
        each_states_time: TimeTest,
        *,
        chars_max: int,
        trace_signs: list[bool],
    ) -> None:
        """A run has no line of more than ``chars_max`` characters. ``trace_signs`` is True for
        each line that may begin a stack trace in an envelope."""
        size = len(texts)
        #: The lines without their wrappers.
        self.texts = texts
        #: For each line, a line with the same stream, prefix and headers.
        self.wrappers = [_NO_WRAPPER] * size
        # A stream is identified by the index of its first line.
        self._streams = [0] * size
        # The streams whose last line is an entry of one line.
        self._settled: set[int] = set()
        if any(map(may_be_wrapped, texts)):
            self._unwrap()
            starts, followers = self._starts_by_stream(each_states_time)
        else:
            starts = _each_starts_entry(texts, times_ms)
            followers = list(range(1, size + 1))
        conditions: list[Iterable[object]] = [
            starts,
            map(str.strip, self.texts),
            map(le, map(len, texts), repeat(chars_max)),
            map(not_, trace_signs),
        ]
        begins = [*map(all, zip(*conditions, strict=True)), False]
        self._is_whole = [*map(and_, begins, values_at(begins, followers)), False]

    def keep_dated_lines(self, times_ms: list[int | None]) -> None:
        """Limit the runs to lines that no parser could join: they and their followers have no
        wrapper, and start an entry with a time."""
        is_plain = map(eq, self.wrappers, repeat(_NO_WRAPPER))
        signs = zip(times_ms, map(surely_starts_entry, self.texts), is_plain, strict=True)
        is_dated = [*map(all, signs), False]
        is_next_dated = [*is_dated[1:], False]
        self._is_whole = list(map(all, zip(self._is_whole, is_dated, is_next_dated, strict=True)))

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

    def _unwrap(self) -> None:
        size = len(self.texts)
        suspects = where(may_be_wrapped, dict(enumerate(self.texts)))
        inner_texts, wrappers = container_lines(suspects)
        # An unusual line may belong to any stream, so all streams restart there. Like a blank
        # line, it is in no run.
        unusual = dict.fromkeys(without(suspects, inner_texts), "")
        is_unusual = list(map(unusual.__contains__, range(size)))
        sections = accumulate(map(or_, is_unusual, [False, *is_unusual]))
        self.texts = list(map((inner_texts | unusual).get, count(), self.texts))
        self.wrappers = filled(wrappers, size, _NO_WRAPPER)
        streams = zip(sections, map(attrgetter("stream"), self.wrappers), strict=True)
        first_lines: dict[Hashable, int] = {}
        self._streams = list(map(first_lines.setdefault, streams, count()))

    def _starts_by_stream(self, each_states_time: TimeTest) -> tuple[list[bool], list[int]]:
        """Return whether each line begins an entry after an entry of one line, and the index of
        the next line of its stream. For a stream's last line, that is the number of lines."""
        size = len(self.texts)
        order = sorted(range(size), key=self._streams.__getitem__)
        texts = values_at(self.texts, order)
        starts = dict(zip(order, each_is_unrelated(texts), strict=True))
        doubtful = compress(zip(order, texts, strict=True), map(not_, starts.values()))
        events = where(surely_starts_entry, dict(doubtful))
        starts.update(zip(events, each_states_time(list(events.values())), strict=True))
        streams = values_at(self._streams, order)
        followers = dict(compress(pairwise(order), map(eq, streams, streams[1:])))
        return filled(starts, size, False), filled(followers, size, size)


def _each_starts_entry(texts: list[str], times_ms: list[int | None]) -> list[bool]:
    """Return True for each line that begins an entry after an entry of one line."""
    starts = list(map(all, zip(times_ms, map(surely_starts_entry, texts), strict=True)))
    return starts if all(starts) else list(map(or_, starts, each_is_unrelated(texts)))
