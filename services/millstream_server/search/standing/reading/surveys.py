"""Scans each new record for its arrival, whatever its timestamp is. No I/O.

A *survey* reads only the times of records, so it keeps up with an import, and no window waits for
it. A partition has one survey at a time, which proceeds from the newest record backwards.

Most lines are timely. The survey of a few records therefore waits for the scan that counts them,
and is omitted if that scan finds no untimely line.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_protocol.v1.standing_scan_pb2 import StandingCounts
from millstream_server.search.standing.arrivals.ranges import FAR_MS, LineSelection
from millstream_server.search.standing.reading.coverage import StandingChunk
from millstream_server.search.standing.reading.partitions import StandingPartition
from millstream_server.search.standing.reading.scans import SharedScan, whole_chunk

# A count that checks arrivals cannot skip old lines, so a large import has a survey of its own.
_CHECKED_RECORDS_MAX = 2000


class SurveyScan(SharedScan):
    """One step of a survey. It has no queries."""

    def __init__(self, chunk: StandingChunk, start_offset: int, since_ms: int) -> None:
        """The survey continues down to ``start_offset``, or to the arrival ``since_ms``. The
        chunk's ``after_ms`` is the round in which it began."""
        super().__init__(chunk, (), "survey")
        self._start_offset = start_offset
        self._since_ms = since_ms

    def request(self, *, is_urgent: bool) -> pb.SearchSpanRequest | None:
        """Return the request, or None if the partition has been truncated or is no longer read."""
        partition = self.chunk.partition
        if partition.surveyed_offset is None:
            partition.is_surveying = False
            return None
        return pb.SearchSpanRequest(
            topic_id=partition.place.topic_id,
            topic=partition.place.topic,
            partition=partition.place.number,
            start_offset=self.chunk.offsets.start,
            end_offset=self.chunk.offsets.stop,
            newest_first=True,
            standing=StandingCounts(survey_since_ms=self._since_ms, has_spans=partition.has_spans),
            is_urgent=is_urgent,
        )

    def add(self, response: pb.SearchSpanResponse, now_ms: int) -> Iterator[None]:
        """Pass the untimely lines to their topic."""
        self.chunk.partition.arrivals.observe(response.standing.runs, now_ms)
        yield

    def finish(self, response: pb.SearchSpanResponse, now_ms: int) -> list[SharedScan]:
        """Return the next step, if there is one. Archived records have not arrived recently."""
        offsets = range(self._start_offset, self.chunk.offsets.start)
        newest = max(response.remaining, key=lambda rest: rest.end_offset, default=None)
        if newest is not None:
            offsets = range(newest.start_offset, newest.end_offset)
        if (
            offsets
            and not response.standing.is_survey_complete
            and not (newest and newest.is_archived)
        ):
            chunk = replace(self.chunk, offsets=offsets, failure=None)
            return [SurveyScan(chunk, self._start_offset, self._since_ms)]
        self.chunk.partition.is_surveying = False
        self.chunk.partition.surveyed_ms = self.chunk.after_ms
        return []


def ask_for_check(counts: Sequence[SharedScan]) -> None:
    """Let one of the new counts of a partition check the arrivals of its records."""
    for count in counts:
        if count.kind == "new" and len(count.chunk.offsets) <= _CHECKED_RECORDS_MAX:
            count.checks_arrivals = True
            count.chunk.partition.checking = count.chunk.offsets
            return


def finish_check(count: SharedScan, response: pb.SearchSpanResponse | None) -> None:
    """Take the outcome of a count's call. No survey waits for the retry of a failed call."""
    partition = count.chunk.partition
    offsets = count.chunk.offsets
    if not count.checks_arrivals or partition.checking is not offsets:  # The check is outdated.
        return
    partition.checking = None
    if response is not None and response.standing.is_timely and not response.remaining:
        earlier = partition.timely
        start = earlier.start if earlier.stop == offsets.start else offsets.start
        partition.timely = range(start, offsets.stop)


def next_survey(partition: StandingPartition, since_ms: int) -> list[SharedScan]:
    """Begin to survey the new records of a partition that arrived from ``since_ms`` on."""
    log = partition.log
    if log is None or partition.is_surveying:
        return []
    start = max(log.start_offset, partition.surveyed_offset or 0)
    offsets = range(partition.timely.stop if start in partition.timely else start, log.end_offset)
    if offsets == partition.checking:
        return []
    partition.surveyed_offset = log.end_offset
    if not offsets:
        partition.surveyed_ms = partition.polled_ms
        return []
    partition.is_surveying = True
    whole = whole_chunk(partition, log, FAR_MS, LineSelection())
    chunk = replace(whole, offsets=offsets, after_ms=partition.polled_ms)
    return [SurveyScan(chunk, offsets.start, since_ms)]
