"""Finds the split lines of a partition that match an erasure's query.

A first scan lists the pieces. Their contents are then read in portions, and a worker joins and
examines each line. A partition without split lines needs only the first scan.
"""

from collections.abc import AsyncIterator, Callable
from typing import NamedTuple

from millstream.v1.broker_service_pb2 import SubscribedRecord
from millstream.v1.search_service_pb2 import SearchHit
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.erasure.broker.finding import FoundMatches, WantedRecords
from millstream_server.erasure.planning.samples import SAMPLES_MAX, shortened
from millstream_server.erasure.planning.scanned_offsets import bridged
from millstream_server.erasure.planning.split_lines import (
    PieceLocation,
    SplitLines,
    Window,
    nearby_offsets,
    runs_of,
)
from millstream_server.search.language.erasure_query import ErasureQuery, Reach
from millstream_server.search.workers import Workers
from millstream_server.storage.model.erased_offsets import ErasedRun


class SplitLineMatches(NamedTuple):
    """All pieces of the matching lines, and the first piece of a few of them."""

    ranges: list[ErasedRun]
    further: list[ErasedRun]
    other_case: list[ErasedRun]
    samples: list[SearchHit]
    #: As in ``FindMatchesResponse``.
    doubtful_offsets: list[int]


class SplitLineFinder:
    """Its methods raise ServiceError."""

    def __init__(
        self,
        scan: Callable[[WantedRecords], AsyncIterator[FoundMatches]],
        workers: Workers,
        topic: str,
        wanted: WantedRecords,
    ) -> None:
        """``scan`` scans the partition's log and its continuous backup."""
        self._scan = scan
        self._workers = workers
        self._topic = topic
        self._wanted = wanted._replace(samples_max=0, pieces=pb.PieceListing())
        self._timeless = self._wanted._replace(since_ms=None, until_ms=None, offsets=None)

    async def find(self) -> SplitLineMatches:
        """Return the matching lines among those that have a piece in the time range and the
        offsets."""
        pieces = await self._list(self._wanted)
        if not pieces:
            return SplitLineMatches([], [], [], [], [])
        if self._wanted != self._timeless:
            split_ids = {piece.split_id for piece in pieces}
            nearby = await self._list(self._timeless._replace(offsets=nearby_offsets(pieces)))
            pieces += (piece for piece in nearby if piece.split_id in split_ids)
        query = ErasureQuery(self._wanted.query, anywhere=self._wanted.anywhere)
        lines = SplitLines(query, pieces)
        for windows in lines.portions():
            await self._examine(windows, lines)
        matching = lines.matching(query.reach)
        ranges = runs_of(matching)
        further = set(runs_of(lines.matching(Reach.ANYWHERE))).difference(ranges)
        firsts = await self._read({line[0] for line in matching[:SAMPLES_MAX]})
        samples = [shortened(SearchHit(topic=self._topic, record=each)) for each in firsts.values()]
        other_case = runs_of(lines.in_other_case())
        return SplitLineMatches(
            ranges, sorted(further), other_case, samples, lines.doubtful_offsets()
        )

    async def _list(self, wanted: WantedRecords) -> list[PieceLocation]:
        return [_place_of(piece) async for found in self._scan(wanted) for piece in found.pieces]

    async def _read(self, pieces: set[PieceLocation]) -> dict[PieceLocation, SubscribedRecord]:
        """Return the records of some pieces. A piece that was deleted meanwhile is left out."""
        if not pieces:
            return {}
        wanted = self._timeless._replace(
            pieces=pb.PieceListing(with_content=True),
            offsets=bridged(range(piece.offset, piece.offset + 1) for piece in pieces),
        )
        return {
            _place_of(piece): piece.record
            async for found in self._scan(wanted)
            for piece in found.pieces
            if _place_of(piece) in pieces
        }

    async def _examine(self, windows: list[Window], lines: SplitLines) -> None:
        records = await self._read({piece for window in windows for piece in window})
        erasure = pb.ErasureFilter(query=self._wanted.query, anywhere=self._wanted.anywhere)
        task = pb.ScanTask(request=pb.SearchSpanRequest(topic=self._topic, erasure=erasure))
        task.request.parsers = self._wanted.parsers.encoded
        split_ids = []
        for window in windows:
            contents = [records[piece] for piece in window if piece in records]
            if contents:
                task.split_lines.lines.add(pieces=contents)
                split_ids.append(window[0].split_id)
        if split_ids:
            findings = (await self._workers.run(task)).findings
            for split_id, reaches in zip(split_ids, findings.reaches, strict=True):
                lines.add_reaches(split_id, reaches)


def _place_of(piece: pb.LinePiece) -> PieceLocation:
    return PieceLocation(
        piece.record.offset, piece.record.leader_epoch, piece.split_id, piece.size_bytes
    )
