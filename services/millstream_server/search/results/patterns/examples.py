"""Plans the scans that read the examples of a finished listing. No I/O.

Stored patterns give a signature's count and its latest offset without reading a line. Most of these
lines are never shown, so only the examples of the returned patterns are read, after the last scan.
"""

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from copy import deepcopy

from millstream.shared.wording import counted
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.search.results.patterns.tally import Example, SignatureTally


class DeferredExamples:
    """The examples that the scans of one listing have left without a text."""

    def __init__(self) -> None:
        #: The scans to run. The caller removes them, and passes their responses to ``add``.
        self.requests: list[pb.SearchSpanRequest] = []
        # The id and the parsers of each topic.
        self._topics: dict[str, tuple[bytes, bytes]] = {}
        self._for_problems = False
        # By topic, partition and offset.
        self._wanted: set[tuple[str, int, int]] = set()
        self._found: dict[tuple[str, int, int], SignatureTally] = {}

    def defer(self, request: pb.SearchSpanRequest) -> None:
        """Allow a scan to defer its examples."""
        request.signatures.may_defer_examples = True
        self._for_problems = request.signatures.for_problems
        self._topics[request.topic] = request.topic_id, request.parsers

    def want(self, tallies: Iterable[SignatureTally]) -> None:
        """Plan the scans for the deferred examples of some tallies."""
        self._wanted = {tally.example[:3] for tally in tallies if tally.is_example_deferred}
        by_partition: dict[tuple[str, int], list[int]] = {}
        for topic, partition, offset in sorted(self._wanted):
            by_partition.setdefault((topic, partition), []).append(offset)
        for (topic, partition), offsets in by_partition.items():
            topic_id, parsers = self._topics[topic]
            request = pb.SearchSpanRequest(
                topic=topic, topic_id=topic_id, partition=partition, parsers=parsers
            )
            request.signatures.for_problems = self._for_problems
            request.signatures.accepts_folders = True
            self._plan(request, offsets)

    def add(self, request: pb.SearchSpanRequest, response: pb.SearchSpanResponse) -> None:
        """Take the result of a scan, and plan the scans for the rest of its chunk."""
        for tally in map(SignatureTally.from_proto, response.signatures.counts):
            self._found[tally.example[:3]] = tally
        offsets = request.signatures.offsets[:]
        for rest in response.remaining:
            first = bisect_left(offsets, rest.start_offset)
            if own := offsets[first : bisect_left(offsets, rest.end_offset)]:
                following = deepcopy(request)
                following.is_archived = rest.is_archived
                self._plan(following, own)

    def of(self, tally: SignatureTally) -> Example:
        """Return the example of a tally, with its text if that has been read."""
        return self._found.get(tally.example[:3], tally).example

    def warnings(self) -> Iterator[str]:
        """Yield a warning if examples are missing after all scans."""
        if missing := self._wanted.difference(self._found):
            yield (
                f"The result lacks the text of {counted(len(missing), 'example')}, because lines "
                "were deleted or became unavailable after they had been counted."
            )

    def _plan(self, request: pb.SearchSpanRequest, offsets: Sequence[int]) -> None:
        request.start_offset = offsets[0]
        request.end_offset = offsets[-1] + 1
        request.signatures.offsets[:] = offsets
        self.requests.append(request)
