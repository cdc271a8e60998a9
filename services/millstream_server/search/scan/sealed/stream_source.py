"""Lists the streams of a sealed segment without reading its lines.

A row group that is selected as a whole needs only its summary. Columns serve the borders of a time
range, and files without stream summaries.
"""

from collections.abc import Iterator
from functools import partial
from itertools import groupby

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.search.scan.sealed.rows import is_in_offsets, is_in_times
from millstream_server.search.scan.sealed.segment import SearchedSegment
from millstream_server.search.scan.sealed.source import SealedSource
from millstream_server.search.scan.source import Block, Decode, Selection
from millstream_server.search.scan.stream_counts import StreamCollector, stream_of
from millstream_server.search.scan.time_range import unreturned_times

# A scan cannot stop within a step, so these limits keep each step short.
_GROUPS_PER_STEP = 64
_PARSED_PER_STEP = 1024


class StreamSource(SealedSource):
    """Passes streams directly to its collector, and yields lines only where that is impossible."""

    def __init__(self, segment: SearchedSegment, request: pb.SearchSpanRequest) -> None:
        offsets = range(request.start_offset, request.end_offset)
        super().__init__(segment, offsets, unreturned_times(request))
        self.collector = StreamCollector(request)

    def blocks(self, selection: Selection) -> Iterator[tuple[int, Decode]]:
        """Yield the row groups that may match. Those that are listed together are yielded as the
        last of them."""
        if not self.collector.selects_streams:
            yield from super().blocks(selection)
            return
        numbers = self._possible(selection)
        for start in range(0, len(numbers), _GROUPS_PER_STEP):
            for _, run in groupby(numbers[start : start + _GROUPS_PER_STEP], self._is_whole):
                yield from self._steps(list(run), selection)

    def _is_whole(self, number: int) -> bool:
        group = self._segment.groups[number]
        return is_in_offsets(group, self._offsets) and is_in_times(group, self._times_ms)

    def _steps(self, run: list[int], selection: Selection) -> Iterator[tuple[int, Decode]]:
        if self._is_whole(run[0]) and self._add_summaries(run):
            yield self.numbers.index(run[-1]), lambda: None
        elif len(run) == 1:
            yield self.numbers.index(run[0]), partial(self._add_columns, run[0], selection)
        else:
            yield from self._steps(run[: len(run) // 2], selection)
            yield from self._steps(run[len(run) // 2 :], selection)

    def _add_summaries(self, run: list[int]) -> bool:
        if (summaries := self._segment.stream_summaries()) is None:
            return False
        streams, unknown = summaries.of(run)
        return not unknown and self.collector.try_add(streams)

    def _add_columns(self, number: int, selection: Selection) -> Block | None:
        rows = self._rows(number)
        streams, left = self._segment.streams(number, rows.selected(self._offsets, self._times_ms))
        if left.sum() <= _PARSED_PER_STEP:
            streams += [stream_of(row[4]) for row in rows.candidates(left, None, backwards=False)]
            if self.collector.try_add(streams):
                return None
        return self._filtered(number, selection)
