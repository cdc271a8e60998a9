"""A span has its start as its timestamp, but counts like a line that was logged at its end."""

import pytest
from msgspec.structs import replace

from millstream_server.search.scan.batches import source as batch_source
from millstream_server.search.standing.arrivals.ranges import LineSelection
from millstream_server.search.standing.service import past_series
from tests.fakes.sealed_search import SealedLog
from tests.fakes.standing_cluster import START_MS, STEP_MS, outcome, span_line
from tests.unit.millstream_server.search.standing.test_arrivals import HOUR_MS, MINUTE_MS, Topic
from tests.waiting import LIMIT_S, until

TRACES = "otlp-traces"


class SpanTopic(Topic):
    """Each line is a span, and each lag is counted from its end."""

    duration_ms = 3 * HOUR_MS

    def __init__(self, leaders, name=TRACES):
        super().__init__(leaders, name)

    def send(self, *lags_ms):
        for number, lag_ms in enumerate(lags_ms):
            self.append(self.leaders.now_ms + 3000 + number, lag_ms)

    def append(self, arrival_ms, lag_ms=0):
        start_ms = arrival_ms - lag_ms - self.duration_ms
        self.log.append(
            start_ms, span_line(start_ms, self.duration_ms + 0.5), arrival_ms=arrival_ms
        )

    async def samples(self):
        lines = self.series.newest_lines(self.series.window(self.leaders.now_ms), ())
        return await self.leaders.queries.read_lines(lines, LIMIT_S)


@pytest.fixture
def spans(leaders):
    return SpanTopic(leaders)


@pytest.mark.parametrize("duration_ms", [30_000, 10 * MINUTE_MS, 3 * HOUR_MS, 1000 * HOUR_MS])
async def test_a_periodic_long_job_counts_at_its_end_and_is_timely(spans, duration_ms):
    spans.duration_ms = duration_ms
    assert await spans.tick(1, 1000) == (1,)
    assert await spans.tick(19, 1000) == (12,)
    assert len(await spans.samples()) == 3
    await spans.fail_over()
    assert await spans.tick(1, 1000) == (12,)
    assert await spans.tick(12) == (0,)
    assert (spans.reports, spans.backlogs, spans.leaders.queries.arrival_states()) == ([], [], {})


async def test_a_span_that_is_delayed_after_its_end_is_a_backlog(spans):
    assert await spans.tick(1, 5 * MINUTE_MS) == (0,)
    await spans.tick(3)
    [backlog] = spans.backlogs
    assert (backlog.lag_min_ms, backlog.lag_max_ms) == (5 * MINUTE_MS, 5 * MINUTE_MS)


@pytest.mark.parametrize("lag_ms", [2 * HOUR_MS, -2 * HOUR_MS])
async def test_the_long_spans_of_a_wrong_clock_count_on_arrival(spans, lag_ms, monkeypatch):
    monkeypatch.setattr(batch_source, "_STRETCH_BYTES", 16)
    assert await spans.tick(20, lag_ms) == (12,)
    report = spans.reports[-1]
    assert report.lag_ms == lag_ms
    await spans.fail_over()
    assert await spans.tick(1, lag_ms) == (12,)
    assert len(await spans.samples()) == 3
    # The warning needs a scan that finds the reported lines by their ends.
    end_ms = report.lines.times_ms.stop + -report.lines.times_ms.stop % MINUTE_MS
    [past] = await spans.leaders.queries.read_past(
        [(replace(spans.series.query, window_ms=5 * MINUTE_MS), spans.leaders.caller.access)],
        range(end_ms, end_ms + 1),
        {spans.leaders.topics[TRACES].topic_id: LineSelection(only=report.lines)},
    )
    arrivals_ms = report.lines.last_arrival_ms - report.lines.first_arrival_ms
    assert outcome(past.window(end_ms)) == (1 + arrivals_ms // STEP_MS,)


@pytest.mark.parametrize("is_sealed", [False, pytest.param(True, marks=pytest.mark.slow)])
async def test_loading_finds_long_spans_and_stops_at_older_arrivals(
    spans, leaders, is_sealed, monkeypatch, tmp_path
):
    monkeypatch.setattr(batch_source, "_STRETCH_BYTES", 16)
    for age_ms in range(HOUR_MS, 0, -20_000):
        spans.append(START_MS - age_ms)
    if is_sealed:
        spans.log.sealed = SealedLog(tmp_path, spans.log.batches, group_bytes=400)
    leaders.is_late = lambda: True
    assert await spans.tick() == (2,)
    await until(lambda: not spans.series.reader.coverage.pending)
    assert min(request.end_offset for request in leaders.requests) > spans.log.end_offset - 20
    end_ms = START_MS - 30 * MINUTE_MS
    past = await past_series(leaders.context, spans.series.query, leaders.caller, end_ms, end_ms)
    assert outcome(past.window(end_ms)) == (3,)


async def test_a_log_line_with_a_duration_keeps_its_timestamp_beside_spans(spans):
    line = {"time": "", "duration_ms": 5 * MINUTE_MS, "message": "request finished"}
    spans.log.append(START_MS - 5 * MINUTE_MS, line, arrival_ms=START_MS)
    assert await spans.tick(1, 0) == (1,)


async def test_a_long_span_whose_timestamp_is_its_append_time_counts_there(spans):
    spans.log.append(
        START_MS, span_line(START_MS - 20 * HOUR_MS, 20 * HOUR_MS), arrival_ms=START_MS
    )
    assert await spans.tick() == (1,)
    assert len(await spans.samples()) == 1
    assert not spans.series.warnings


async def test_other_topics_are_still_read_by_their_timestamps(leaders):
    assert await SpanTopic(leaders, "logs").tick(1, 0) == (0,)
    assert not any(request.standing.has_spans for request in leaders.requests)
