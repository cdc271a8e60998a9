"""Finds out which of some untimely lines each rule matches, in one shared scan."""

from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from millstream_server.runtime.rpc.access import Access
from millstream_server.search.standing.arrivals.ranges import LineSelection
from millstream_server.search.standing.reading.series import StandingSeries
from millstream_server.search.standing.service import StandingQueries
from millstream_server.search.standing.windows.model import QueryWindow, StandingQuery

_MINUTE_MS = 60_000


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
    """Return a window for each search, which has its matches among ``selection.only``."""
    assert selection.only is not None
    times_ms = selection.only.times_ms
    end_ms = times_ms.stop + -times_ms.stop % _MINUTE_MS
    # The start of a long window is rounded up, so this one has time to spare.
    window_ms = 2 * (len(times_ms) // _MINUTE_MS + 2) * _MINUTE_MS
    whole = StandingQuery(topics=(topic_name,), window_ms=window_ms, step_ms=_MINUTE_MS)
    found = await queries.read_past(
        [(replace(whole, query=each.query, fields=each.fields), each.access) for each in searches],
        range(end_ms, end_ms + 1),
        {topic_id: selection},
    )
    return [(series, series.window(end_ms)) for series in found]
