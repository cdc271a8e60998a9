"""Checks the request for an erasure, and sums up the scans of its partitions."""

from collections.abc import Collection, Sequence

from millstream.v1 import erasure_service_pb2 as pb
from millstream_metadata.image import Image
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.broker_erasure_service_pb2 import FindMatchesResponse
from millstream_server.broker.erasing.rules.samples import SAMPLES_MAX
from millstream_server.broker.erasing.rules.selection import Target
from millstream_server.erasure.wire import record_count
from millstream_server.logs.queries.language.erasure_query import has_vacuous_term
from millstream_server.logs.queries.language.parser import QueryError, hints_about, parse_query


def check_request(wanted: pb.PlanErasureRequest) -> list[str]:
    """Return the warnings about a valid query. The parser's errors and hints are not passed on,
    because they quote the query, and may end up in logs."""
    try:
        term = parse_query(wanted.query)
    except QueryError as error:
        raise ServiceError(
            Reason.INVALID_REQUEST,
            f"the query is invalid at character {error.position + 1}; put literal text in double "
            "quotes, or pass the query to `millstream search` for an explanation",
        ) from None
    if term is None:
        raise ServiceError(
            Reason.INVALID_REQUEST,
            "the query is empty; to delete all records, use `millstream topic trim`",
        )
    if has_vacuous_term(wanted.query):
        raise ServiceError(
            Reason.INVALID_REQUEST,
            "a term of the query is empty or matches every line, so nothing was erased; check for "
            "an unset variable, or use `millstream topic trim` to delete all records",
        )
    has_range = wanted.HasField("since_ms") and wanted.HasField("until_ms")
    if has_range and wanted.since_ms >= wanted.until_ms:
        raise ServiceError(Reason.INVALID_REQUEST, "until_ms must be later than since_ms")
    if not hints_about(wanted.query):
        return []
    return [
        "a part of the query looks like another tool's syntax, and may match other lines than you "
        "expect; pass the query to `millstream search` for an explanation"
    ]


def add_matches(
    summary: pb.ErasurePlan, topic: str, found: FindMatchesResponse, *, anywhere: bool
) -> None:
    """Add a partition's matches to a plan. Raises ServiceError if its leader ignored the reach."""
    if not found.HasField("further_record_count"):
        if anywhere:
            raise ServiceError(
                Reason.UNSUPPORTED,
                f"a leader of {topic} runs version 0.4.0, which lacks --anywhere, so nothing was "
                "erased; upgrade all brokers first",
            )
        summary.ClearField("further_record_count")
    elif summary.HasField("further_record_count"):
        summary.further_record_count += found.further_record_count
    summary.record_counts[topic] += record_count(found.records)
    summary.samples.extend(found.samples[: SAMPLES_MAX - len(summary.samples)])
    summary.warnings.extend(
        f"the set-aside objects that {url} lists cannot be scanned; delete them yourself"
        for url in found.unscanned_lists
    )


def unscanned_topics(
    records: pb.ErasedRecords, targets: Sequence[Target], entries: Collection[str], image: Image
) -> list[str]:
    """Return the topics whose unscanned records are worth an erasure with no match. Without a
    separate backup, these are only the deleted topics that the user named: their files may still be
    on a disk."""
    ids = {each.topic_id for each in records.unscanned}
    names = {target.name for target in targets if target.topic_id in ids}
    if not image.backups.destinations:
        names = names.intersection(entries).difference(image.topic_ids)
    return sorted(names)
