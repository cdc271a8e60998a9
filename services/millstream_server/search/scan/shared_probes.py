"""Lets the scans of a bundle skip the probes that an earlier one has matched. No I/O."""

from collections import defaultdict

from millstream_protocol.v1 import partition_search_service_pb2 as pb


class SharedProbes:
    """The probes that have matched in a bundle, whose requests were sent before that was known."""

    def __init__(self) -> None:
        self._topics: defaultdict[str, set[str]] = defaultdict(set)

    def note(self, request: pb.SearchSpanRequest, results: pb.ProbeResults) -> None:
        """Take the results of a scan. The scans of alerts serve different rules and times."""
        if not request.HasField("standing"):
            for text in results.matched:
                self._topics[text].add(request.topic)

    def remove_matched(self, request: pb.SearchSpanRequest) -> list[str]:
        """Remove and return the probes that a scan can report as matched without trying them."""
        asked = request.probes
        matched = [
            text
            for text in asked.queries
            if text in self._topics
            and (text not in asked.level_queries or request.topic in self._topics[text])
        ]
        for text in matched:
            asked.queries.remove(text)
        return matched
