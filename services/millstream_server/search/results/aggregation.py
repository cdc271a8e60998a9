"""The interface between a search and the merge of its chunks' partial results."""

from collections.abc import Iterable
from typing import Protocol

from millstream_protocol.v1 import partition_search_service_pb2 as pb


class Aggregation(Protocol):
    """Merges the results of a ``Collector`` on the broker that runs a search."""

    def ask(self, request: pb.SearchSpanRequest) -> None:
        """Select the kind of result in the request for a scan."""

    def add(self, response: pb.SearchSpanResponse) -> Iterable[None]:
        """Merge the result of a scan, which may be empty. Yield after about a millisecond of work,
        so that the event loop can run. A ServiceError fails the search."""
