"""The timestamps that the search of a chunk covers. No I/O."""

from millstream_protocol.v1 import partition_search_service_pb2 as pb

_FAR_MS = 1 << 64


def searched_times(request: pb.SearchSpanRequest) -> range:
    """Return the time range of a search."""
    return range(
        request.since_ms if request.HasField("since_ms") else -_FAR_MS,
        request.until_ms if request.HasField("until_ms") else _FAR_MS,
    )


def unreturned_times(request: pb.SearchSpanRequest) -> range:
    """Return the part of a search's time range from which it may still return hits."""
    times_ms, after_ms = searched_times(request), request.after.timestamp_ms
    if not request.HasField("after"):
        return times_ms
    if request.newest_first:
        return range(times_ms.start, min(times_ms.stop, after_ms + 1))
    return range(max(times_ms.start, after_ms), times_ms.stop)
