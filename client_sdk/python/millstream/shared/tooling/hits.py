"""Reads and converts the hits of a search, for the commands that print and export them."""

from millstream._search.arrow import as_batch, hits_schema
from millstream._search.core_fields import as_text
from millstream._search.lost_bytes import LostBytes
from millstream._search.results import SearchHit
from millstream.v1 import search_service_pb2 as pb

__all__ = [
    "LostBytes",
    "as_batch",
    "as_text",
    "attach_line",
    "exception_titles",
    "hits_schema",
    "standard_level",
]


def attach_line(hit: SearchHit, line: pb.LogLine) -> SearchHit:
    """Set the fields that ``core_fields`` returns, and return the hit."""
    hit._line = line.SerializeToString()
    return hit


def standard_level(hit: SearchHit) -> str:
    """Return the known level as which queries treat a hit. Empty if the broker reported none."""
    return pb.LogLine.FromString(hit._line or b"").standard_level


def exception_titles(hit: SearchHit) -> list[str]:
    """Return ``Type: message`` for a hit's exception, and then for its root cause."""
    line = pb.LogLine.FromString(hit._line or b"")
    chain = (line.exception_type, line.exception_message), (line.cause_type, line.cause_message)
    return [f"{name}: {message}" if message else name for name, message in chain if name]
