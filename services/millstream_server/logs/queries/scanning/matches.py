"""Collects the offsets of the records that an erasure removes. No I/O."""

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.line.fields import Line
from millstream_server.logs.line.split_lines import split_ids_in
from millstream_server.logs.queries.language.terms import Term
from millstream_server.logs.queries.scanning.hits import Hits
from millstream_server.storage.batches.kafka_records import Fields

# The broker's event loop handles each run.
_RUNS_MAX = 4096


class Matches:
    """The matches of a forward scan, and the first of them as samples."""

    def __init__(self, request: pb.SearchSpanRequest, query: Term | None) -> None:
        self._samples = Hits(request, query)
        self._samples.is_full = not request.hits_max
        self._runs: list[pb.MatchedRun] = []
        self._split_ids: set[str] = set()
        self.needs_lines = self.is_full = False

    def add(
        self, sort_ms: int, time_ms: int, offset: int, epoch: int, fields: Fields, line: Line | None
    ) -> None:
        """Add a record that matches."""
        runs = self._runs
        if runs and (runs[-1].end_offset, runs[-1].leader_epoch) == (offset, epoch):
            runs[-1].end_offset += 1
        else:
            runs.append(
                pb.MatchedRun(start_offset=offset, end_offset=offset + 1, leader_epoch=epoch)
            )
        self._split_ids.update(split_ids_in(fields[4]))
        self.is_full = len(runs) >= _RUNS_MAX
        if not self._samples.is_full:
            self._samples.add(sort_ms, time_ms, offset, epoch, fields, line)

    def write(self, response: pb.SearchSpanResponse) -> None:
        """Put the matches into a response. A sample that is too large is no error."""
        self._samples.write(samples := pb.SearchSpanResponse())
        response.hits.extend(samples.hits)
        response.matched.extend(self._runs)
        response.split_ids.extend(sorted(self._split_ids))
