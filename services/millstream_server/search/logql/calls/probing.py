"""Runs the probes of ``hints`` after a query, and returns their warnings."""

from collections.abc import Iterator
from itertools import islice, repeat

from millstream_protocol.errors import ServiceError
from millstream_server.runtime.transport.client_tasks import time_is_up, yield_time_slice
from millstream_server.search.logql.calls.context import QueryContext
from millstream_server.search.logql.calls.lines import query_lines
from millstream_server.search.logql.calls.searching import topic_selection
from millstream_server.search.logql.hints.hidden_labels import (
    hidden_label_probes,
    pushed_topic_probes,
)
from millstream_server.search.logql.hints.otlp_lines import otlp_probes
from millstream_server.search.logql.hints.probe import Probe
from millstream_server.search.logql.syntax.selections import selections_in
from millstream_server.search.logql.syntax.tree import LogQuery, Query
from millstream_server.search.results.log_entries import LogEntry

_SAMPLE_LINES = 50
_PROBES_MAX = 4


async def probed_warnings(
    context: QueryContext, query: Query, times_ns: range, *, is_empty: bool
) -> list[str]:
    """Return the warnings for a query that has run for these times or steps."""
    if not times_ns:
        return []
    warnings = []
    samples: dict[tuple[LogQuery, bool, range], list[LogEntry]] = {}
    for probe, times in islice(_probes(context, query, times_ns, is_empty), _PROBES_MAX):
        key = probe.query, probe.ignores_tenants, times
        if key not in samples:
            samples[key] = await _sample(context, probe, times)
        for entry in samples[key]:
            if warning := probe.warning_for(entry):
                warnings.append(warning)
                break
            if time_is_up():
                await yield_time_slice()
    return list(dict.fromkeys(warnings))


def _probes(
    context: QueryContext, query: Query, times_ns: range, is_empty: bool
) -> Iterator[tuple[Probe, range]]:
    """Yield each probe, and the times that it covers."""
    for selection in dict.fromkeys(selections_in(query)):
        times = selection.times_ns(times_ns[0], times_ns[-1])
        probes = list(hidden_label_probes(selection))
        if is_empty:
            probes += otlp_probes(selection, context.tenant_topics)
            selected = topic_selection(context, selection.query)
            if not context.searches.has_topics(context.caller, *selected):
                probes += pushed_topic_probes(selection.query)
        yield from zip(probes, repeat(times))


async def _sample(context: QueryContext, probe: Probe, times: range) -> list[LogEntry]:
    # The policies of the probe's topics do not belong in the response.
    tenants = () if probe.ignores_tenants else context.tenants
    own = QueryContext(context.searches, context.caller, tenants)
    try:
        lines = await query_lines(
            own, probe.query, times.start, times.stop, limit=_SAMPLE_LINES, backward=True
        )
    except ServiceError:  # The query has its result, which a missing hint must not cost it.
        return []
    return lines.entries
