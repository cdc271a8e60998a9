"""Keeps derived fields from nodes of version 0.4.0, which would take ``@route`` for a field that no
line has."""

from collections.abc import Collection

from millstream_metadata.metadata_version import PARSERS_VERSION
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.search.derived_fields.fields import PATTERN, ROUTE
from millstream_server.search.language.parser import has_derived_fields
from millstream_server.search.older_versions.secret_terms import check_secret_terms
from millstream_server.search.older_versions.size_field import check_size_field
from millstream_server.search.statistics.names import parse_statistic


def check_derived_fields(
    metadata_version: int, query: str, names: Collection[str], statistics: Collection[str] = ()
) -> None:
    """Raise ServiceError UNSUPPORTED if a valid search has fields or terms that some node may not
    know."""
    check_secret_terms(metadata_version, query)
    check_size_field(metadata_version, query, names, statistics)
    if metadata_version >= PARSERS_VERSION:
        return
    used = {*names, *(parse_statistic(text).field for text in statistics if text)}
    if ROUTE in used or PATTERN in used or has_derived_fields(query):
        raise _unsupported("extractions, @route and groups by @pattern", metadata_version)


def check_hit_fields(metadata_version: int) -> None:
    """Raise ServiceError UNSUPPORTED if some node may not know ``SearchRequest.fields``."""
    if metadata_version < PARSERS_VERSION:
        raise _unsupported("the fields of hits", metadata_version)


def _unsupported(features: str, metadata_version: int) -> ServiceError:
    return ServiceError(
        Reason.UNSUPPORTED,
        f"{features} need metadata version {PARSERS_VERSION}, but the cluster has version "
        f"{metadata_version}: upgrade all nodes, and check their metadata.version.max",
    )
