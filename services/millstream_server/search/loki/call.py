"""Runs one call of `QueryLoki` on the broker that received it."""

import re
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from functools import partial
from urllib.parse import unquote

from msgspec.json import encode
from msgspec.structs import asdict

from millstream.v1.loki_query_service_pb2 import QueryLokiRequest, QueryLokiResponse
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.cluster.topic_scope import ENTRIES_MAX
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.search.logql.calls import lists
from millstream_server.search.logql.calls.checks import check_queries
from millstream_server.search.logql.calls.context import QueryContext
from millstream_server.search.logql.calls.lines import query_lines
from millstream_server.search.logql.calls.probing import probed_warnings, pushed_topic_warnings
from millstream_server.search.logql.errors import LogQLError
from millstream_server.search.logql.syntax.printer import format_query
from millstream_server.search.logql.syntax.tree import LogQuery
from millstream_server.search.logql.vectors.evaluation import evaluate
from millstream_server.search.loki import drilldown, encoding
from millstream_server.search.loki.encoding import Parts
from millstream_server.search.loki.parameters import BYTES_MAX, HOUR_NS, Parameters
from millstream_server.search.service import Searches

_Handler = Callable[[QueryContext, Parameters], Awaitable[Parts]]

_VALUES = re.compile(r"(label|detected_field)/([^/]{1,1024})/values")
_LIST_LENGTH_NS = 6 * HOUR_NS
_ALTERNATIVES = {
    "delete": "delete lines with 'millstream erase'",
    "rules": "use Grafana-managed alert rules or 'millstream alert'",
}
_SERVED = (
    "use push, query, query_range, tail, labels, label/NAME/values, series, index/stats, "
    "index/volume, index/volume_range, detected_labels, detected_fields, "
    "detected_field/NAME/values, patterns or format_query"
)


async def query_loki(
    searches: Searches, request: QueryLokiRequest, caller: Caller
) -> AsyncGenerator[QueryLokiResponse]:
    """Yield the parts of the response. Raises ServiceError."""
    is_tail = request.route == "tail"
    # A dashboard sends all its queries at once. An oversized request must not wait in memory.
    if not is_tail and request.ByteSize() <= BYTES_MAX:
        await searches.wait_for_slot()
    try:
        with searches.admitted(is_tail=is_tail) as shared:
            # The end of this millisecond, so that a new line is not in the future.
            now_ns = (shared.clock.wall_ms() + 1) * 10**6
            parameters = Parameters(
                request.parameters, now_ns, categorized=request.categorize_labels
            )
            context = QueryContext(searches, caller, _tenants_of(request.tenants), now_ns)
            if is_tail:
                from millstream_server.search.loki.tail import tail_messages

                chunks = tail_messages(context, parameters)
            else:
                chunks = encoding.chunks(await _handler_of(request.route)(context, parameters))
            async with aclosing(chunks):
                async for chunk in chunks:
                    yield QueryLokiResponse(json=chunk)
    except LogQLError as error:
        raise ServiceError(Reason.INVALID_REQUEST, str(error)) from None


def _tenants_of(header: str) -> tuple[str, ...]:
    if not header:
        return ()
    if header.count("|") >= ENTRIES_MAX:
        raise LogQLError(f"X-Scope-OrgID: a query can have at most {ENTRIES_MAX} tenants")
    tenants = tuple(map(str.strip, header.split("|")))
    if "" in tenants:
        raise LogQLError(
            "X-Scope-OrgID: a list of tenants cannot have an empty name; omit the header to query "
            "all log topics"
        )
    return tenants


def _handler_of(route: str) -> _Handler:
    found = _VALUES.fullmatch(route)
    if found:
        handler = _label_values if found[1] == "label" else drilldown.detected_field_values
        return partial(handler, unquote(found[2]))
    if route not in _HANDLERS:
        advice = _ALTERNATIVES.get(route.partition("/")[0], _SERVED)
        raise ServiceError(
            Reason.UNSUPPORTED,
            f"page not found: Millstream does not serve Loki's route {route[:100]!r}; {advice}",
        )
    return _HANDLERS[route]


async def _query_range(context: QueryContext, parameters: Parameters) -> Parts:
    query = parameters.query()
    if isinstance(query, LogQuery):
        return await _lines(context, query, parameters)
    steps_ns = parameters.steps_ns()
    warnings = await check_queries(context, query)
    series = await evaluate(context, query, steps_ns)
    warnings += await probed_warnings(context, query, steps_ns)
    warnings += context.notes
    if not isinstance(series, dict):
        series = {(): dict.fromkeys(steps_ns, series)}
    return encoding.wrapped(encoding.result(b"matrix", encoding.matrix(series)), warnings)


async def _lines(context: QueryContext, query: LogQuery, parameters: Parameters) -> Parts:
    if parameters.duration_ns("interval", 0):
        raise LogQLError("interval: this parameter is not supported; remove it")
    times = parameters.times_ns()
    limit = parameters.limit()
    categorized = parameters.categorized
    warnings = await check_queries(context, query)
    backward = parameters.is_backward()
    lines = await query_lines(
        context, query, times.start, times.stop, limit=limit, backward=backward
    )
    if len(lines.entries) == limit:  # No line beyond the last one could be a part of the result.
        last_ns = lines.entries[-1].time_ns
        times = range(last_ns, times.stop) if backward else range(times.start, last_ns + 1)
    warnings += await probed_warnings(context, query, times)
    streams = encoding.streams(lines.entries, categorized=categorized)
    data = encoding.result(b"streams", streams, categorized=categorized)
    return encoding.wrapped(data, warnings + lines.warnings + context.notes)


async def _query(context: QueryContext, parameters: Parameters) -> Parts:
    query = parameters.query()
    time_ns = parameters.time_ns("time", parameters.now_ns)
    if isinstance(query, LogQuery):
        raise LogQLError("a log query cannot be an instant query: use a range query (query_range)")
    warnings = await check_queries(context, query)
    steps_ns = range(time_ns, time_ns + 1)
    series = await evaluate(context, query, steps_ns)
    warnings += await probed_warnings(context, query, steps_ns)
    warnings += context.notes
    if not isinstance(series, dict):
        return encoding.wrapped(encoding.result(b"scalar", [encoding.sample(time_ns, series)]))
    return encoding.wrapped(encoding.result(b"vector", encoding.vector(series, time_ns)), warnings)


async def _labels(context: QueryContext, parameters: Parameters) -> Parts:
    selector = parameters.selectors("query")[0]
    times = parameters.times_ns(_LIST_LENGTH_NS)
    warnings = await check_queries(context, selector)
    items = await lists.label_names(context, selector, times)
    warnings += await pushed_topic_warnings(context, times, selector)
    return _list(items, [*warnings, *context.scan_notes])


async def _label_values(name: str, context: QueryContext, parameters: Parameters) -> Parts:
    selector = parameters.selectors("query")[0]
    times = parameters.times_ns(_LIST_LENGTH_NS)
    warnings = await check_queries(context, selector)
    items = await lists.label_values(context, name, selector, times)
    warnings += await pushed_topic_warnings(context, times, selector)
    return _list(items, [*warnings, *context.scan_notes])


async def _series(context: QueryContext, parameters: Parameters) -> Parts:
    selectors = parameters.selectors("match[]", "match")
    times = parameters.times_ns()
    warnings = await check_queries(context, *selectors)
    items = await lists.series(context, selectors, times)
    warnings += await pushed_topic_warnings(context, times, *selectors)
    return _list(items, [*warnings, *context.scan_notes])


def _list(items: list[str] | list[dict[str, str]], warnings: list[str]) -> Parts:
    return encoding.wrapped(encoding.array(map(encode, items)), warnings)


async def _index_stats(context: QueryContext, parameters: Parameters) -> Parts:
    selector = parameters.selectors("query")[0]
    times = parameters.times_ns()
    warnings = await check_queries(context, selector)
    stats = await lists.index_stats(context, selector, times)
    warnings += await pushed_topic_warnings(context, times, selector)
    warnings += context.scan_notes
    return iter([encode(asdict(stats) | ({"warnings": warnings} if warnings else {}))])


async def _format_query(context: QueryContext, parameters: Parameters) -> Parts:
    return encoding.wrapped(iter([encode(format_query(parameters.query()))]))


async def _build_info(context: QueryContext, parameters: Parameters) -> Parts:
    unknown = dict.fromkeys(("revision", "branch", "buildDate", "buildUser", "goVersion"), "")
    return iter([encode({"version": encoding.VERSION, **unknown})])


_HANDLERS: dict[str, _Handler] = {
    "query_range": _query_range,
    "query": _query,
    "labels": _labels,
    "label": _labels,
    "series": _series,
    "index/stats": _index_stats,
    "index/volume": drilldown.volume,
    "index/volume_range": drilldown.volume_range,
    "detected_labels": drilldown.detected_labels,
    "detected_fields": drilldown.detected_fields,
    "patterns": drilldown.patterns,
    "drilldown-limits": drilldown.limits,
    "format_query": _format_query,
    "status/buildinfo": _build_info,
}
