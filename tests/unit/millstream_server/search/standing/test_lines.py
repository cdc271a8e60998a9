"""Which lines a standing query counts, and what it reports about them."""

import pytest

from millstream.record import build_batch
from millstream.shared.units.formats import format_timestamp
from tests.fakes.standing_cluster import START_MS, outcome
from tests.fakes.stored_batches import placed
from tests.waiting import LIMIT_S

HOUR_MS = 3_600_000


async def test_a_late_line_changes_only_the_windows_that_hold_it(leaders):
    log, series = leaders.add_partition(), leaders.put()
    first_ms, second_ms = await leaders.tick(), await leaders.tick()
    first, _ = series.window(first_ms), series.window(second_ms)
    log.append(first_ms, "late")
    await leaders.tick(50_000)
    assert series.window(first_ms).groups is first.groups
    assert outcome(series.window(second_ms)) == (1,)


async def test_a_line_counts_at_its_records_timestamp_whatever_its_text_says(leaders):
    log, series = leaders.add_partition(), leaders.put()
    old, live = ({"time": format_timestamp(ms)} for ms in (START_MS - HOUR_MS, START_MS - 1))
    log.append(START_MS - HOUR_MS, old)
    log.append(START_MS, old, live)
    assert outcome(series.window(await leaders.tick())) == (2,)
    assert series.warnings == []


async def test_the_lookback_has_the_last_time_of_a_silent_group(leaders):
    log, series = leaders.add_partition(), leaders.put(fields=("host",), lookback_ms=24 * HOUR_MS)
    log.append(START_MS + 123, {"host": "web"}, {"host": "WEB"})
    await leaders.tick()
    now_ms = await leaders.tick(23 * HOUR_MS)
    [group] = series.lookback(now_ms).groups.values()
    assert (group.labels, group.count, group.last_ms) == (("WEB",), 2, START_MS + 123)
    assert not series.window(now_ms).groups


async def test_lines_of_one_pattern_form_a_group_with_the_newest_as_samples(leaders):
    log, series = leaders.add_partition(), leaders.put(query="failed", by_signature=True)
    for order in (3, 1, 4, 2):
        log.append(START_MS + order, {"level": "error", "message": f"Order {order} failed"})
    window = series.window(await leaders.tick())
    [(key, group)] = window.groups.items()
    assert (group.labels, group.count) == (("ERROR", "Order <*> failed"), 4)
    lines = series.newest_lines(window, key)
    hits = await leaders.queries.read_lines(lines, LIMIT_S)
    assert [hit.line.message for hit in hits] == [f"Order {order} failed" for order in (4, 3, 2)]
    leaders.nodes[1].is_frozen = True
    assert await leaders.queries.read_lines(lines, 0.01) == []


async def test_each_query_has_its_own_warnings_until_a_line_has_the_field(leaders):
    log = leaders.add_partition()
    log.append(START_MS, *[{"status": 200, "took": "slow"}] * 30)
    misspelt, right = leaders.put(query="staus>=500"), leaders.put("right", query="status>=500")
    average = leaders.put("average", statistic="avg(took)")
    await leaders.tick()
    assert "Did you mean `status`?" in misspelt.warnings[0]
    assert "'slow' is not a number" in average.warnings[0]
    assert right.warnings == []
    log.append(START_MS, {"staus": 200})
    await leaders.tick()
    assert misspelt.warnings == []


@pytest.mark.parametrize("fields", [{"query": "("}, {"statistic": "mode(x)"}])
async def test_an_invalid_query_does_not_affect_the_others(leaders, fields):
    leaders.add_partition().append(START_MS, "line")
    invalid, valid = leaders.put(**fields), leaders.put("valid")
    now_ms = await leaders.tick()
    assert outcome(invalid.window(now_ms)) == (0, "invalid")
    assert outcome(valid.window(now_ms)) == (1,)


async def test_an_undecodable_batch_is_a_gap(leaders):
    log, series = leaders.add_partition(), leaders.put()
    times = {"base_timestamp_ms": START_MS, "max_timestamp_ms": START_MS}
    batch = build_batch(b"junk", attributes=1, record_count=1, last_offset_delta=0, **times)
    log.batches.append(placed(batch, 0, 1))
    log.append(START_MS, "line")
    assert outcome(series.window(await leaders.tick())) == (1, "lost")
