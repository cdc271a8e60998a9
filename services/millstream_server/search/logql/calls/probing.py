"""Runs the probes of ``hints`` after a query, and returns their warnings.

Probes count against the caller's search quota, so they must never run before the query itself. They
read only the query's tenants, because a warning would reveal what another tenant's lines contain.
"""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import islice, repeat

from millstream_protocol.errors import ServiceError
from millstream_server.runtime.text.topic_patterns import ALL_TOPICS, LOG_TOPICS
from millstream_server.runtime.transport.client_tasks import time_is_up, yield_time_slice
from millstream_server.search.logql.calls.context import QueryContext
from millstream_server.search.logql.calls.lines import query_lines
from millstream_server.search.logql.errors import LogQLError
from millstream_server.search.logql.hints.hidden_labels import (
    hidden_label_probes,
    pushed_topic_probes,
)
from millstream_server.search.logql.hints.otlp_lines import UNUSED_TENANT_WARNING, otlp_probes
from millstream_server.search.logql.hints.probe import Probe
from millstream_server.search.logql.pipeline.label_filters import acceptor_for
from millstream_server.search.logql.syntax.selections import selections_in
from millstream_server.search.logql.syntax.tree import LogQuery, Query
from millstream_server.search.results.log_entries import LogEntry

_SAMPLE_LINES = 50
_PROBES_MAX = 6
# A search for a conflict reads the whole time range if there is none. Hints are not worth more.
_PROBING_S_MAX = 2.0
# A query without lines needs its hint most. It may also not have started any worker.
_PROBING_WITHOUT_LINES_S_MAX = 10.0


async def probed_warnings(context: QueryContext, query: Query, times_ns: range) -> list[str]:
    """Return the warnings for a query that has run for these times or steps."""
    if not times_ns:
        return []
    if context.tenants and not context.matched_selectors and not _has_topic(context, bool):
        return [UNUSED_TENANT_WARNING]
    warnings = []
    prober = _Prober(context)
    with suppress(TimeoutError):
        async with asyncio.timeout(_time_limit_s(context)):
            for probe, times in islice(_probes(context, query, times_ns), _PROBES_MAX):
                if warning := await prober.warning_of(probe, times):
                    warnings.append(warning)
    return list(dict.fromkeys(warnings))


async def pushed_topic_warnings(
    context: QueryContext, times_ns: range, *selectors: LogQuery
) -> list[str]:
    """Return the warning for selectors of a list or a volume that may mean a pushed ``topic``."""
    prober = _Prober(context)
    probes = (probe for selector in selectors for probe in _topic_probes(context, selector))
    with suppress(TimeoutError):
        async with asyncio.timeout(_time_limit_s(context)):
            for probe in islice(probes, _PROBES_MAX):
                if warning := await prober.warning_of(probe, times_ns):
                    return [warning]
    return []


def _time_limit_s(context: QueryContext) -> float:
    return _PROBING_S_MAX if context.matched_selectors else _PROBING_WITHOUT_LINES_S_MAX


def _probes(context: QueryContext, query: Query, times_ns: range) -> Iterator[tuple[Probe, range]]:
    """Yield each probe, and the times that it covers."""
    for selection in dict.fromkeys(selections_in(query)):
        times = selection.times_ns(times_ns[0], times_ns[-1])
        probes = [
            *_topic_probes(context, selection.query),
            *hidden_label_probes(selection),
            *otlp_probes(selection),
        ]
        yield from zip(probes, repeat(times))


def _topic_probes(context: QueryContext, query: LogQuery) -> Iterator[Probe]:
    return pushed_topic_probes(query, lambda matcher: _has_topic(context, acceptor_for(matcher)))


def _has_topic(context: QueryContext, accepts: Callable[[str], bool]) -> bool:
    """True if a topic of the query's tenants, or without tenants a log topic, passes a test."""
    if not context.tenants:
        return context.searches.has_topics(context.caller, LOG_TOPICS, accepts)
    own = set(filter(accepts, context.tenant_topics))
    return context.searches.has_topics(context.caller, ALL_TOPICS, own.__contains__)


class _Prober:
    """Runs the probes of one request. Probes with the same query share its lines."""

    def __init__(self, context: QueryContext) -> None:
        self._context = context
        self._samples: dict[tuple[LogQuery, range], list[LogEntry]] = {}

    async def warning_of(self, probe: Probe, times: range) -> str:
        """Return the warning of a probe, or an empty text."""
        entries = await self._sample(probe.query, times)
        warning = await _first_warning(probe, entries)
        if warning or probe.search is None or len(entries) < _SAMPLE_LINES:
            return warning
        entries = await self._sample(probe.search, times)
        return await _first_warning(probe, entries)

    async def _sample(self, query: LogQuery, times: range) -> list[LogEntry]:
        key = query, times
        if key not in self._samples:
            context = self._context
            # The policies of the probe's topics do not belong in the response.
            own = QueryContext(context.searches, context.caller, context.tenants, context.now_ns)
            try:
                self._samples[key], _ = await query_lines(
                    own, query, times.start, times.stop, limit=_SAMPLE_LINES, backward=True
                )
            except ServiceError, LogQLError:  # A missing hint must not cost the query its result.
                self._samples[key] = []
        return self._samples[key]


async def _first_warning(probe: Probe, entries: list[LogEntry]) -> str:
    for entry in entries:
        if warning := probe.warning_for(entry):
            return warning
        if time_is_up():
            await yield_time_slice()
    return ""
