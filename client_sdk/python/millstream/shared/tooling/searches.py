"""Starts a search whose request the public functions cannot express."""

from typing import Unpack

from millstream._client.options import ClientOptions
from millstream._search.async_search import AsyncSearch
from millstream._search.state import SearchState
from millstream._search.stream import new_stream
from millstream.v1 import search_service_pb2 as pb


def async_search_record(
    topic: str, partition: int, offset: int, **settings: Unpack[ClientOptions]
) -> AsyncSearch:
    """Return a search whose only hit is the record at an offset, if that record still exists."""
    offsets = pb.SearchOffsets(partition=partition, start_offset=offset, end_offset=offset + 1)
    request = pb.SearchRequest(topics=[topic], offsets=offsets)
    return AsyncSearch(new_stream(SearchState(request, allow_partial=False), settings))
