"""Applies the arrivals of lines to a scan: selects rows by them, and reports the untimely rows.

``search.standing.arrivals`` defines the terms, and interprets the reports.
"""

from collections.abc import Iterable, Iterator

import numpy as np

from millstream_protocol.v1 import standing_scan_pb2 as pb
from millstream_server.logs.columns.buffers import listed
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.lists import integers_of
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.fields.traces.spans import span_duration_ms
from millstream_server.search.scan.record_block import RecordBlock
from millstream_server.search.scan.selected_rows import SelectedRows
from millstream_server.search.standing.arrivals.clocks import RUNS_MAX
from millstream_server.search.standing.arrivals.ranges import FAR_MS, LATE_MS

# The lines of a run arrive in one period of this length, and have no larger gap in their lags.
_PERIOD_MS = 5000
_RUN_GAP_MS = 30_000
# A span that arrives this soon after its start counts there, so that most lines need not be read.
# OpenTelemetry's SDKs export every five seconds.
_PROMPT_MS = 10_000


def event_times(rows: SelectedRows, *, has_spans: bool) -> Integers:
    """Return the timestamp of each row of a block. For a span among ``rows``, return its end."""
    times_ms = rows.block.sort_ms
    if not has_spans:
        return times_ms
    delayed = rows.take(np.abs(_lags_ms(rows.append_ms, rows.sort_ms)) > _PROMPT_MS)
    if not len(delayed):
        return times_ms
    durations_ms = integers_of(map(span_duration_ms, listed(delayed.values, b"")), len(delayed))
    times_ms = times_ms.clip(max=FAR_MS)
    times_ms[delayed.rows] += durations_ms
    return times_ms


def counted_times(
    block: RecordBlock, times_ms: Integers, asked: pb.StandingCounts
) -> tuple[Booleans, Integers]:
    """Given a block's ``event_times``, return the rows that count, and the time at which each row
    does."""
    is_counted = np.ones(block.row_count, bool)
    if not (asked.wrong_clocks or asked.skipped or asked.HasField("only")):
        return is_counted, times_ms
    arrivals_ms = block.append_ms
    lags_ms = _lags_ms(arrivals_ms, times_ms)
    is_counted &= ~_in_any(asked.skipped, arrivals_ms, lags_ms)
    if asked.HasField("only"):
        is_counted &= _in_any([asked.only], arrivals_ms, lags_ms)
    has_wrong_clock = _in_any(asked.wrong_clocks, arrivals_ms, lags_ms)
    return is_counted, np.where(has_wrong_clock, arrivals_ms, times_ms)


def untimely_runs(rows: SelectedRows, times_ms: Integers) -> Iterator[pb.UntimelyRun]:
    """Yield the runs of the rows that are not timely by their ``event_times``."""
    arrivals_ms = rows.append_ms
    lags_ms = _lags_ms(arrivals_ms, times_ms[rows.rows])
    for is_chosen in (lags_ms > LATE_MS, lags_ms < -LATE_MS):
        yield from _runs(arrivals_ms[is_chosen], lags_ms[is_chosen])


def are_timely(rows: SelectedRows, times_ms: Integers) -> bool:
    """True if some rows have no ``untimely_runs``."""
    return not (np.abs(_lags_ms(rows.append_ms, times_ms[rows.rows])) > LATE_MS).any()


def _runs(arrivals_ms: Integers, lags_ms: Integers) -> Iterator[pb.UntimelyRun]:
    """Yield the runs of each period. If it has more than ``RUNS_MAX``, they are joined."""
    periods = arrivals_ms // _PERIOD_MS
    order = np.lexsort((lags_ms, periods))
    for period in (
        np.split(order, np.flatnonzero(np.diff(periods[order])) + 1) if len(order) else ()
    ):
        borders = np.flatnonzero(np.diff(lags_ms[period]) > _RUN_GAP_MS)
        run_count = len(borders) + 1
        for run in np.split(period, borders + 1) if run_count <= RUNS_MAX else [period]:
            yield pb.UntimelyRun(
                range=pb.ArrivalRange(
                    first_arrival_ms=int(arrivals_ms[run].min()),
                    last_arrival_ms=int(arrivals_ms[run].max()),
                    lag_min_ms=lags_ms.item(run[0]),
                    lag_max_ms=lags_ms.item(run[-1]),
                ),
                count=len(run),
                run_count=run_count,
            )


def _lags_ms(arrivals_ms: Integers, times_ms: Integers) -> Integers:
    """Return the lag of each row. A row without an append time or a timestamp is timely."""
    lags_ms = arrivals_ms - times_ms.clip(0, FAR_MS)
    return np.where((arrivals_ms > 0) & (times_ms >= 0), lags_ms, 0)


def _in_any(
    ranges: Iterable[pb.ArrivalRange], arrivals_ms: Integers, lags_ms: Integers
) -> Booleans:
    found = np.zeros(len(lags_ms), bool)
    for each in ranges:
        has_lag = (each.lag_min_ms <= lags_ms) & (lags_ms <= each.lag_max_ms)
        found |= (
            has_lag & (each.first_arrival_ms <= arrivals_ms) & (arrivals_ms <= each.last_arrival_ms)
        )
    return found
