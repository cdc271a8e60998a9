"""Works with nodes of version 0.5.0, which lack ``@duration_ms`` and take mentions for values."""

from itertools import chain

from millstream_metadata.metadata_version import FIELDS_VERSION
from millstream_protocol.v1.partition_search_service_pb2 import (
    SearchSpanRequest,
    SearchSpanResponse,
)
from millstream_server.logs.derived_fields.fields import DURATION
from millstream_server.logs.fields.loki.streams import DERIVED_FROM
from millstream_server.logs.fields.parsing.numbers import NUMBER_MARK, unmarked
from millstream_server.search.language.parser import parse_query, split_positions
from millstream_server.search.older_versions.derived_fields import check_derived_fields
from millstream_server.search.older_versions.messages_0_4 import TYPED_SCAN_VERSION
from millstream_server.search.scan.messages import SCAN_VERSION

OLDER_FIELDS_WARNING = (
    "A broker of an earlier version has searched some partitions, and reads the fields of some "
    "lines differently. The results may change once all brokers are upgraded."
)


def has_older_fields(response: SearchSpanResponse) -> bool:
    """True if a leader has scanned records with an earlier version of the parser."""
    return TYPED_SCAN_VERSION <= response.scan_version < SCAN_VERSION


def uses_derived_labels(request: SearchSpanRequest) -> bool:
    """True if a scan for LogQL may filter by, or return, a label that comes from a field. The
    parser stages are the same in both versions."""
    if not request.HasField("logql"):
        return False
    samples = request.samples
    streams = request.streams
    if request.HasField("samples") and not samples.without:
        texts = [samples.expression, *samples.grouping]
    elif streams.label or streams.kept_labels:
        texts = [streams.label, *streams.kept_labels]
    else:  # The result has all labels of its lines.
        return True
    return any(label in text for label in DERIVED_FROM for text in (request.logql, *texts))


def unmark_numbers(response: SearchSpanResponse) -> None:
    """Give an older broker the numbers as they were written. It unites their notations itself."""
    if response.hits or NUMBER_MARK.encode() not in response.SerializeToString():
        return
    for labels in chain(
        (group.values for group in response.counts.groups),
        (field.spellings for field in response.fields.fields),
        (result.columns.labels for result in response.standing.results if result.columns.labels),
    ):
        labels[:] = list(map(unmarked, labels))


def check_forwarded(metadata_version: int, request: SearchSpanRequest) -> None:
    """Raise ServiceError UNSUPPORTED if an older broker has accepted a search with
    ``@duration_ms``. It would merge this leader's result with the empty ones of older leaders."""
    if metadata_version >= FIELDS_VERSION:
        return
    counting = request.counts.counting
    names = [*counting.fields, *request.hits.fields, *request.fields.listing.fields]
    if any(DURATION in text for text in (request.query, *names, *counting.statistics)):
        check_derived_fields(metadata_version, request.query, names, counting.statistics)


def erasure_warnings(metadata_version: int, query: str) -> list[str]:
    """Return a warning if some leaders may miss lines that a valid query now matches."""
    term = parse_query(split_positions(query).rest)
    if metadata_version >= FIELDS_VERSION or term is None or not any(term.conditions()):
        return []
    return [
        "The cluster may have brokers of version 0.5.0, which do not find the fields of some "
        "lines, such as access lines in JSON. Repeat the erasure after the upgrade."
    ]
