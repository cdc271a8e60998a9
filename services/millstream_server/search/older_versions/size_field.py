"""Keeps ``@bytes`` from older nodes, which would take it for a field that no line has. No I/O."""

from collections.abc import Iterable

from millstream_metadata.metadata_version import POLICIES_VERSION
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.search.derived_fields.fields import BYTES, SizeField
from millstream_server.search.language.parser import parse_query
from millstream_server.search.statistics.names import parse_statistic


def check_size_field(
    metadata_version: int, query: str, names: Iterable[str], statistics: Iterable[str] = ()
) -> None:
    """Raise ServiceError UNSUPPORTED if a valid search has ``@bytes``, and some node may not know
    that field."""
    if metadata_version >= POLICIES_VERSION:
        return
    term = parse_query(query)
    conditions = term.conditions() if term else ()
    is_tested = any(isinstance(condition.field, SizeField) for condition in conditions)
    used = {*names, *(parse_statistic(text).field for text in statistics if text)}
    if is_tested or BYTES in used:
        raise ServiceError(
            Reason.UNSUPPORTED,
            f"{BYTES} needs metadata version {POLICIES_VERSION}, but the cluster has version "
            f"{metadata_version}: upgrade all nodes, and check their metadata.version.max",
        )
