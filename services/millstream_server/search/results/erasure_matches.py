"""The offsets of the records that an erasure removes. No I/O.

An erasure scans each partition on its leader, so `erasure/broker` merges these results.
"""

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.line.fields import ParsedLine
from millstream_server.logs.line.split_lines import split_ids_in
from millstream_server.search.language.erasure_query import ErasureQuery
from millstream_server.search.language.terms import Term
from millstream_server.search.results.hits import HitCollector
from millstream_server.search.scan.collectors import LineCollector
from millstream_server.storage.batches.kafka_records import Fields

# The broker's event loop handles each run.
_RUNS_MAX = 4096


class ErasureMatchCollector(LineCollector):
    """The matches of a forward scan, and the first of them as samples. The pieces of split lines
    are left out, because only their whole lines can be judged."""

    def __init__(self, request: pb.SearchSpanRequest, term: Term | None) -> None:
        super().__init__(term)
        assert isinstance(term, ErasureQuery)
        self._query = term
        self._samples = HitCollector(request, term)
        self._samples.is_full = not request.hits_max
        self._runs: list[pb.MatchedRun] = []
        self._further: list[pb.MatchedRun] = []

    def add(
        self,
        sort_ms: int,
        time_ms: int,
        offset: int,
        epoch: int,
        fields: Fields,
        line: ParsedLine | None,
    ) -> None:
        """Add a record that matches with the widest reach. A record without a line was decided by
        its columns, and matches with every reach."""
        _, _, _, _, headers = fields
        if split_ids_in(headers):
            return
        is_erased = line is None or self._query.erases(line)
        runs = self._runs if is_erased else self._further
        if runs and (runs[-1].end_offset, runs[-1].leader_epoch) == (offset, epoch):
            runs[-1].end_offset += 1
        else:
            runs.append(
                pb.MatchedRun(start_offset=offset, end_offset=offset + 1, leader_epoch=epoch)
            )
        self.is_full = len(runs) >= _RUNS_MAX
        if is_erased and not self._samples.is_full:
            self._samples.add(sort_ms, time_ms, offset, epoch, fields, line)

    def write(self, response: pb.SearchSpanResponse) -> None:
        """Put the matches into a response. A sample that is too large is no error."""
        samples = pb.SearchSpanResponse()
        self._samples.write(samples)
        response.hits.extend(samples.hits)
        response.erasure_matches.matched.extend(self._runs)
        response.erasure_matches.further.extend(self._further)
