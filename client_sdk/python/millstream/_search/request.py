"""Converts the arguments of a search to its request. The broker checks their meaning."""

from collections.abc import Iterable
from datetime import timedelta

from millstream._client.moments import Time, epoch_ms, time_text
from millstream._errors import InvalidRequestError
from millstream.shared.search.statistics import statistic_names
from millstream.v1 import search_service_pb2 as pb
from millstream.v1.search_fields_pb2 import ListFieldsRequest
from millstream.v1.search_patterns_pb2 import ListPatternsRequest
from millstream.v1.search_traces_pb2 import GetTraceRequest
from millstream.v1.search_usage_pb2 import GetUsageRequest

_MILLISECOND = timedelta(milliseconds=1)
_INT64_MAX = (1 << 63) - 1
_UINT32_MAX = (1 << 32) - 1


def add_statistics(
    count: pb.SearchCounting,
    stats: str | Iterable[str],
    *,
    top: int | None,
    top_by: str,
    allow_cut: bool,
) -> None:
    """Add statistics and a ranking to the request of a count. Raises InvalidRequestError."""
    count.statistics.extend(statistic_names(_texts("stats", stats), _text("top_by", top_by)))
    count.allow_cut = bool(allow_cut)
    if top_by != "count":
        count.top_by = top_by.strip()
    if top is not None:
        if not count.fields:
            raise InvalidRequestError("top requires by")
        count.top = min(_UINT32_MAX, _integer("top", top, 1, "a number of values"))


def hits_request(
    topics: str | Iterable[str],
    query: str,
    *,
    since: Time | None,
    until: Time | None,
    newest_first: bool,
    limit: int | None,
    follow: bool,
    cursor: bytes | None,
    highlight: bool,
    interpret: bool,
    fields: str | Iterable[str] = (),
) -> pb.SearchRequest:
    """Return the request of a search for hits. Raises InvalidRequestError."""
    request = _request(topics, query, since, until)
    if limit is not None:
        request.limit = _integer("limit", limit, 0, "a number of hits")
    if not isinstance(cursor, bytes | None):
        raise InvalidRequestError(f"cursor must be the bytes of an earlier search, not {cursor!r}")
    request.cursor = cursor or b""
    request.newest_first, request.follow = bool(newest_first), bool(follow)
    request.highlight, request.interpret = bool(highlight), bool(interpret)
    request.fields.extend(_texts("fields", fields))
    return request


def counts_request(
    topics: str | Iterable[str],
    query: str,
    *,
    by: str | Iterable[str],
    every: timedelta | int | None,
    origin: Time | None,
    since: Time | None,
    until: Time | None,
) -> pb.SearchRequest:
    """Return the request of a search for counts. Raises InvalidRequestError."""
    request = _request(topics, query, since, until)
    request.count.SetInParent()
    request.count.fields.extend(_texts("by", by))
    if every is not None:
        every_ms = every // _MILLISECOND if isinstance(every, timedelta) else every
        request.count.interval_ms = _integer("every", every_ms, 1, "a timedelta or milliseconds")
    if origin is not None:
        if every is None:
            raise InvalidRequestError("origin requires every")
        request.count.origin_ms = epoch_ms("origin", origin)
    return request


def fields_request(
    topics: str | Iterable[str],
    query: str,
    *,
    since: Time | None,
    until: Time | None,
    top: int,
    fields: str | Iterable[str],
    part: str,
) -> ListFieldsRequest:
    """Return the request of a listing of fields. Raises InvalidRequestError."""
    search = _request(topics, query, since, until)
    return ListFieldsRequest(
        topics=search.topics,
        query=search.query,
        since=search.since,
        until=search.until,
        top=min(_integer("top", top, 0, "a number of values"), (1 << 32) - 1),
        fields=_texts("fields", fields),
        value_contains=_text("value_contains", part),
    )


def patterns_request(
    topics: str | Iterable[str],
    query: str,
    *,
    since: Time | None,
    until: Time | None,
    new_since: Time | None,
    include_unchanged: bool,
    problems: bool,
    limit: int,
) -> ListPatternsRequest:
    """Return the request that lists patterns. Raises InvalidRequestError."""
    search = _request(topics, query, since, until)
    return ListPatternsRequest(
        topics=search.topics,
        query=search.query,
        since=search.since,
        until=search.until,
        new_since=time_text("new_since", new_since),
        include_unchanged=bool(include_unchanged),
        problems=bool(problems),
        limit=min(_integer("limit", limit, 1, "a number of patterns"), (1 << 32) - 1),
    )


def trace_request(
    wanted_id: str, topics: str | Iterable[str], *, since: Time | None, until: Time | None
) -> GetTraceRequest:
    """Return the request for the tree of a trace. Raises InvalidRequestError."""
    search = _request(topics, "", since, until)
    return GetTraceRequest(
        id=_text("id", wanted_id), topics=search.topics, since=search.since, until=search.until
    )


def usage_request(
    topics: str | Iterable[str],
    query: str,
    *,
    by: str,
    top: int,
    since: Time | None,
    until: Time | None,
) -> GetUsageRequest:
    """Return the request for the daily volume of groups. Raises InvalidRequestError."""
    search = _request(topics, query, since, until)
    return GetUsageRequest(
        topics=search.topics,
        query=search.query,
        since=search.since,
        until=search.until,
        field=_text("by", by),
        top=min(_UINT32_MAX, _integer("top", top, 1, "a number of groups")),
    )


def _request(
    topics: str | Iterable[str], query: str, since: Time | None, until: Time | None
) -> pb.SearchRequest:
    names = _texts("topics", topics)
    if not names:
        raise InvalidRequestError("topics must have at least one name or pattern")
    return pb.SearchRequest(
        topics=names,
        query=_text("query", query),
        since=time_text("since", since),
        until=time_text("until", until),
    )


def _integer(name: str, value: object, minimum: int, expected: str) -> int:
    if isinstance(value, bool) or not isinstance(value, int) or abs(value) > _INT64_MAX:
        raise InvalidRequestError(f"{name} must be {expected}, not {value!r}")
    if value < minimum:
        raise InvalidRequestError(f"{name} must be at least {minimum}, not {value}")
    return value


def _texts(name: str, texts: str | Iterable[str]) -> list[str]:
    if isinstance(texts, str | bytes) or not isinstance(texts, Iterable):
        return [_text(name, texts)]
    return [_text(name, text) for text in texts]


def _text(name: str, text: object) -> str:
    if not isinstance(text, str):
        raise InvalidRequestError(f"{name} must be text, not {text!r}")
    try:
        text.encode()
    except UnicodeEncodeError:
        raise InvalidRequestError(f"{name} is not valid Unicode: {text!r}") from None
    return text
