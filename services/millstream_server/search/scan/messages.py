"""The parts of a scan's request and response that all kinds of result share. No I/O."""

from typing import Literal, NamedTuple

from millstream.v1 import errors_pb2
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.fields.version import PARSER_VERSION
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS, ParserSet
from millstream_server.search.terms.mentions import Mentions

#: The value of ``SearchSpanResponse.scan_version``. A broker of 0.7.0 compares it with its own.
SCAN_VERSION = 1 + PARSER_VERSION
#: The number of offsets in each of ``UnreadableRecords.bitmaps``.
BITMAP_OFFSETS = 4096
_FAR_MS = 1 << 64


class ScanFilter(NamedTuple):
    """The source text of a filter, under which a worker caches its compiled form. The default
    matches every line."""

    text: str = ""
    language: Literal["query", "logql", "erasure"] = "query"
    #: As in ``ErasureFilter``.
    anywhere: bool = False
    parsers: ParserSet = NO_PARSERS
    #: Applies only to the language "query".
    mentions: Mentions = Mentions.SEARCH


def filter_of(request: pb.SearchSpanRequest) -> ScanFilter:
    """Return the filter of a scan."""
    parsers = ParserSet.decode(request.parsers)
    match request.WhichOneof("filter"):
        case "logql":
            return ScanFilter(request.logql, "logql", parsers=parsers)
        case "erasure":
            return ScanFilter(request.erasure.query, "erasure", request.erasure.anywhere, parsers)
    return ScanFilter(request.query, parsers=parsers)


def searched_times(request: pb.SearchSpanRequest) -> range:
    """Return the time range of a search."""
    return range(
        request.since_ms if request.HasField("since_ms") else -_FAR_MS,
        request.until_ms if request.HasField("until_ms") else _FAR_MS,
    )


def unreturned_times(request: pb.SearchSpanRequest) -> range:
    """Return the part of a search's time range from which it may still return hits."""
    times_ms = searched_times(request)
    after_ms = request.after.timestamp_ms
    if not request.HasField("after"):
        return times_ms
    if request.newest_first:
        return range(times_ms.start, min(times_ms.stop, after_ms + 1))
    return range(max(times_ms.start, after_ms), times_ms.stop)


def report_undecodable(response: pb.SearchSpanResponse, offset: int, reason: str) -> None:
    """Note in a response that a batch can never be searched."""
    response.error = errors_pb2.ERROR_REASON_CORRUPT_BATCH
    response.message = f"the batch at offset {offset} cannot be decoded: {reason}"
