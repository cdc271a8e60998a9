"""Finds out which of some untimely lines each rule matches, in one shared scan."""

from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from millstream_server.alerts.decisions.backlogs import PERIOD_MS
from millstream_server.runtime.rpc.access import Access
from millstream_server.search.standing.arrivals.ranges import LineSelection
from millstream_server.search.standing.reading.series import StandingSeries
from millstream_server.search.standing.service import StandingQueries
from millstream_server.search.standing.windows.model import QueryWindow, StandingQuery


class LineSearch(NamedTuple):
    """The query of one rule, with the permissions of its owner."""

    query: str
    access: Access
    #: The fields by which the lines are grouped.
    fields: tuple[str, ...] = ()


async def matching_lines(
    queries: StandingQueries,
    topic_id: bytes,
    topic_name: str,
    selection: LineSelection,
    searches: Sequence[LineSearch],
) -> list[tuple[StandingSeries, QueryWindow]]:
    """Return a window for each search, which has its matches among ``selection.only``. Its series
    divides them into buckets of ``PERIOD_MS``."""
    assert selection.only is not None
    times_ms = selection.only.times_ms
    start_ms = times_ms.start - times_ms.start % PERIOD_MS
    end_ms = times_ms.stop + -times_ms.stop % PERIOD_MS
    whole = StandingQuery(topics=(topic_name,), window_ms=PERIOD_MS, step_ms=PERIOD_MS)
    found = await queries.read_past(
        [(replace(whole, query=each.query, fields=each.fields), each.access) for each in searches],
        range(start_ms + PERIOD_MS, end_ms + 1),
        {topic_id: selection},
    )
    return [(series, series.between(start_ms, end_ms)) for series in found]
