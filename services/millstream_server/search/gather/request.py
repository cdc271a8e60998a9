"""Checks a `SearchRequest`, and resolves its time range. No I/O."""

from datetime import UTC

from millstream.shared.units import reject_months
from millstream.shared.units.times import parse_age_or_timestamp_ms
from millstream.v1 import search_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.search.gather.position import SearchPosition
from millstream_server.search.language.foreign_syntax import Hint
from millstream_server.search.language.parser import QueryError, hints_about
from millstream_server.search.statistics.partial import plan_for

_COUNT_FIELDS_MAX = 4
_HIT_FIELDS_MAX = 100
_STATISTICS_MAX = 16
_TOP_MAX = 10_000
_FIELD_LENGTH_MAX = 500
_TIME_LENGTH_MAX = 100
_TIME_MS_MAX = 1 << 62


def check_query(query: str) -> list[Hint]:
    """Return the hints about a query. Raises ServiceError INVALID_REQUEST if it is invalid."""
    try:
        return hints_about(query)
    except QueryError as error:
        details = {"position": str(error.position)}
        raise ServiceError(Reason.INVALID_REQUEST, f"query: {error}", details) from None


def starting_position(request: pb.SearchRequest, now_ms: int) -> SearchPosition:
    """Return the position of the request's cursor, or a new one without ranges. Raises ServiceError
    INVALID_REQUEST if a field other than the topics and the query is invalid."""
    if request.HasField("count"):
        _check_counting(request)
    elif request.provisional:
        raise _invalid("provisional: needs count, because hits are returned as they are found")
    if request.fields:
        _check_hit_fields(request)
    if request.follow and request.HasField("offsets"):
        raise _invalid("follow: cannot be combined with offsets")
    if request.cursor:
        position = SearchPosition.from_cursor(request)
    else:
        since_ms = time_ms_in("since", request.since, now_ms)
        until_ms = time_ms_in("until", request.until, now_ms)
        if since_ms is not None and until_ms is not None and since_ms >= until_ms:
            raise _invalid("until: must be later than since")
        position = SearchPosition(since_ms, until_ms, now_ms)
    if request.follow and position.until_ms is not None:
        raise _invalid("follow: cannot be combined with until")
    return position


def _check_hit_fields(request: pb.SearchRequest) -> None:
    if request.HasField("count"):
        raise _invalid("fields: cannot be combined with count")
    if len(request.fields) > _HIT_FIELDS_MAX:
        raise _invalid(f"fields: at most {_HIT_FIELDS_MAX} can be named; * selects all")
    if not all(0 < len(name) <= _FIELD_LENGTH_MAX for name in request.fields):
        raise _invalid(f"fields: a field name has 1 to {_FIELD_LENGTH_MAX} characters")


def _check_counting(request: pb.SearchRequest) -> None:
    if request.follow or request.cursor or request.HasField("limit"):
        raise _invalid("count: cannot be combined with limit, follow or cursor")
    fields = request.count.fields
    if len(fields) > _COUNT_FIELDS_MAX:
        raise _invalid(f"count: at most {_COUNT_FIELDS_MAX} fields can be combined")
    if not all(0 < len(name) <= _FIELD_LENGTH_MAX for name in fields):
        raise _invalid(f"count: a field name has 1 to {_FIELD_LENGTH_MAX} characters")
    _check_statistics(request.count)


def _check_statistics(count: pb.SearchCounting) -> None:
    if len(count.statistics) > _STATISTICS_MAX:
        raise _invalid(f"statistics: at most {_STATISTICS_MAX} can be combined")
    try:
        plan_for(*count.statistics)
    except ValueError as error:
        raise _invalid(f"statistics: {error}") from None
    if count.top > _TOP_MAX:
        raise _invalid(f"top: must be at most {_TOP_MAX}")
    if count.top_by not in ("", "count", *count.statistics):
        raise _invalid("top_by: must be `count` or one of the statistics, in the same spelling")


def time_ms_in(field: str, text: str, now_ms: int) -> int | None:
    """Resolve the time in a field of a request. Raises ServiceError INVALID_REQUEST."""
    if not text:
        return None
    if len(text) > _TIME_LENGTH_MAX:
        raise _invalid(f"{field}: a time has at most {_TIME_LENGTH_MAX} characters")
    try:
        reject_months(text)
        time_ms = parse_age_or_timestamp_ms(text, now_ms, zone=UTC)
        return max(-_TIME_MS_MAX, min(_TIME_MS_MAX, time_ms))
    except ValueError as error:
        raise _invalid(f"{field}: {error}") from None


def _invalid(message: str) -> ServiceError:
    return ServiceError(Reason.INVALID_REQUEST, message)
