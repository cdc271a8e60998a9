"""Shortens the matches that a user sees before confirming an erasure."""

from millstream.record.reserved_headers import STREAM_HEADER
from millstream.v1.search_service_pb2 import SearchHit

SAMPLES_MAX = 5
_SAMPLE_LENGTH_MAX = 500
_SAMPLE_HEADERS_MAX = 30
_SAMPLE_HEADER_LENGTH_MAX = 100


def shortened(hit: SearchHit) -> SearchHit:
    """Return a sample with the beginnings of a record's key, value and headers."""
    sample = SearchHit(topic=hit.topic)
    whole = hit.record
    short = sample.record
    short.partition = whole.partition
    short.offset = whole.offset
    short.timestamp_ms = whole.timestamp_ms
    short.value_text = whole.value.decode(errors="replace")[:_SAMPLE_LENGTH_MAX]
    if whole.HasField("key"):
        short.key_text = whole.key.decode(errors="replace")[:_SAMPLE_LENGTH_MAX]
    for header in whole.headers[:_SAMPLE_HEADERS_MAX]:
        if header.name != STREAM_HEADER:
            short.headers.add(
                name=header.name[:_SAMPLE_HEADER_LENGTH_MAX],
                value=header.value[:_SAMPLE_HEADER_LENGTH_MAX],
            )
    return sample
