"""Counts the hits of one scan by their signature. No I/O."""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import pairwise

from millstream.v1.search_patterns_pb2 import PatternExample
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.line.fields import LineField, ParsedLine
from millstream_server.logs.patterns.masking import one_line
from millstream_server.logs.patterns.signatures import Signature, example_of
from millstream_server.logs.patterns.trends import interval_for
from millstream_server.search.language.terms import Term
from millstream_server.search.results.patterns.bulk_signatures import BulkSignatures
from millstream_server.search.scan.collectors import BulkCollector
from millstream_server.search.scan.source import Candidate
from millstream_server.storage.batches.kafka_records import Fields

_BLOCK_LINES = 1024
_BLOCK_BYTES = 1 << 20
# With one more block, the largest signatures and examples still fit into a response.
_SIGNATURES_MAX = 1500
_EXAMPLE_BYTES_MAX = 16 << 20
_SERVICE = LineField("service")
_SERVICE_LENGTH_MAX = 100
# Later scans of this worker probably meet the same messages.
_BULK = BulkSignatures()


class SignatureCollector(BulkCollector):
    """The times and the latest line of each signature."""

    def __init__(self, request: pb.SearchSpanRequest, term: Term | None) -> None:
        super().__init__(term)
        self._request = request
        self._block: list[Candidate] = []
        self._block_bytes = 0
        self._times_ms: dict[Signature, list[int]] = defaultdict(list)
        self._latest: dict[Signature, Candidate] = {}

    def add(
        self,
        sort_ms: int,
        time_ms: int,
        offset: int,
        epoch: int,
        fields: Fields,
        line: ParsedLine | None,
    ) -> None:
        """Take a record that matches."""
        _, _, _, value, _ = fields
        self._block.append((sort_ms, time_ms, offset, epoch, fields))
        self._block_bytes += len(value or b"")
        if len(self._block) >= _BLOCK_LINES or self._block_bytes >= _BLOCK_BYTES:
            self._count_block()

    def add_all(self, hits: Sequence[Candidate]) -> None:
        """Take several records that match."""
        self._block += hits
        self._block_bytes += _value_bytes(hits)
        if len(self._block) >= _BLOCK_LINES or self._block_bytes >= _BLOCK_BYTES:
            self._count_block()

    def write(self, response: pb.SearchSpanResponse) -> None:
        """Put the counts into a response."""
        if self._block:
            self._count_block()
        asked = self._request.signatures
        for signature, times_ms in self._times_ms.items():
            times_ms.sort()
            first_ms = times_ms[0]
            last_ms = times_ms[-1]
            interval_ms = interval_for(first_ms, last_ms, asked.interval_ms)
            buckets = range(first_ms // interval_ms, last_ms // interval_ms + 2)
            borders = [bisect_left(times_ms, bucket * interval_ms) for bucket in buckets]
            count = response.signatures.counts.add(
                level=signature.level,
                text=signature.text,
                first_ms=first_ms,
                last_ms=last_ms,
                interval_ms=interval_ms,
                counts=[end - start for start, end in pairwise(borders)],
                example=self._example(signature),
            )
            if asked.HasField("new_since_ms"):
                count.recent_count = len(times_ms) - bisect_left(times_ms, asked.new_since_ms)

    def _count_block(self) -> None:
        hits = sorted(self._block)
        latest = self._latest
        self._block = []
        self._block_bytes = 0
        times_ms, *_, records = zip(*hits, strict=True)
        for signature, rows in _BULK.groups(records):
            self._times_ms[signature] += map(times_ms.__getitem__, rows)
            hit = hits[rows[-1]]
            if hit > latest.get(signature, ()):
                latest[signature] = hit
        example_bytes = _value_bytes(latest.values())
        self.is_full = len(latest) >= _SIGNATURES_MAX or example_bytes >= _EXAMPLE_BYTES_MAX

    def _example(self, signature: Signature) -> PatternExample:
        request = self._request
        _, _, offset, _, fields = self._latest[signature]
        line = ParsedLine(request.topic, *fields[2:])
        return PatternExample(
            topic=request.topic,
            partition=request.partition,
            offset=offset,
            text=example_of(line),
            service=one_line((_SERVICE.first_text(line) or "")[:_SERVICE_LENGTH_MAX]),
        )


def _value_bytes(hits: Iterable[Candidate]) -> int:
    return sum([len(value or b"") for _, _, _, _, (_, _, _, value, _) in hits])
