"""Standing queries while topics, permissions, logs and leaders change."""

import pytest
from msgspec.structs import replace

from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.search.standing.service import past_series
from tests.fakes.parsed_lines import catalog_with, rule
from tests.fakes.standing_cluster import START_MS, STEP_MS, outcome
from tests.unit.millstream_server.logs.patterns.test_frame_folders import (
    FORMER,
    IN_VIEWS,
    raised_in,
)
from tests.waiting import until


async def test_new_topics_and_partitions_count_from_their_first_line(leaders):
    series = leaders.put()
    assert outcome(series.window(START_MS)) == (0, "loading")
    assert outcome(series.window(await leaders.tick())) == (0, "no_topic")
    for number, topic in enumerate(("logs", "logs", "logs.web"), 1):
        leaders.add_partition(topic).append(START_MS, "line")
        assert outcome(series.window(await leaders.tick())) == (number,)
    assert len(leaders.requests) == 3


async def test_a_recreated_topic_has_none_of_the_old_lines(leaders):
    leaders.add_partition().append(START_MS, "old", "old")
    series = leaders.put(topics=("logs",))
    assert outcome(series.window(await leaders.tick())) == (2,)
    del leaders.topics["logs"]
    leaders.add_partition().append(START_MS, "new", "new", "new")
    assert outcome(series.window(await leaders.tick())) == (3,)
    del leaders.topics["logs"]
    leaders.publish_metadata()
    assert outcome(series.window(await leaders.tick())) == (0, "no_topic")


async def test_a_lost_permission_removes_counted_lines_only_for_that_owner(leaders):
    for topic in ("logs", "logs.secret"):
        leaders.add_partition(topic).append(START_MS, "line")
    admin = type(leaders.caller)("admin", "")
    rules = leaders.put(), leaders.put("named", topics=("logs.secret",)), leaders.put("all", admin)
    allowed, denied = [(2,), (1,), (2,)], [(1,), (0, "denied"), (2,)]
    for expected in (allowed, denied, allowed):
        now_ms = await leaders.tick()
        assert [outcome(series.window(now_ms)) for series in rules] == expected
        leaders.forbidden ^= {"logs.secret"}
        leaders.publish_metadata()


@pytest.mark.parametrize("appended", [1, 5])
async def test_a_truncated_log_is_counted_again_even_if_it_has_grown_back(leaders, appended):
    log, series = leaders.add_partition(), leaders.put(query="error")
    log.append(START_MS, "error")
    log.append(START_MS, "info", "info", "info")
    await leaders.tick()
    log.batches.pop()
    log.epoch_starts[2] = log.end_offset
    log.append(START_MS, *["error"] * appended)
    assert outcome(series.window(await leaders.tick())) == (1 + appended,)


async def test_retention_is_a_gap_only_if_it_deletes_unread_lines(leaders):
    log, series = leaders.add_partition(), leaders.put()
    log.append(START_MS, "read")
    await leaders.tick()
    log.start_offset = 1
    assert outcome(series.window(await leaders.tick())) == (1,)
    log.append(leaders.now_ms, "deleted", "kept")
    log.start_offset = 2
    assert outcome(series.window(await leaders.tick())) == (2, "lost")
    assert outcome(series.window(await leaders.tick(65_000))) == (0,)


async def test_a_window_that_outlasts_the_retention_has_a_warning(leaders):
    leaders.add_partition()
    leaders.topics["logs"] = replace(leaders.topics["logs"], configs={"retention.ms": "60000"})
    leaders.publish_metadata()
    short, long = leaders.put(), leaders.put("long", window_ms=120_000)
    end_ms = await leaders.tick()
    assert (short.warnings, short.window(end_ms).shortfall) == ([], "")
    assert "`retention.ms` of `logs`" in long.warnings[0]
    assert "`retention.ms`" in long.window(end_ms).shortfall


async def test_only_a_transaction_that_stays_open_is_a_gap(leaders):
    log, series = leaders.add_partition(), leaders.put()
    await leaders.tick()
    log.append(START_MS, "a", "b", "c")
    for log.stable_offset, expected in (
        (1, (1,)),
        (2, (2,)),
        (2, (2, "transaction")),
        (None, (3,)),
    ):
        assert outcome(series.window(await leaders.tick())) == expected


@pytest.mark.parametrize("fault", ["is_dead", "is_frozen"])
@pytest.mark.parametrize("during_scan", [False, True])
async def test_a_lost_leader_delays_only_its_own_queries_until_the_failover(
    leaders, fault, during_scan
):
    far, near = leaders.add_partition("logs.far"), leaders.add_partition()
    far.leader_id = 2
    both, own = leaders.put("both"), leaders.put("own", topics=("logs",))
    before_ms = await leaders.tick()
    for log in (far, near):
        log.append(before_ms, "line")
    leaders.holds = lambda request: request.topic == "logs.far"
    setattr(leaders.nodes[2], fault, not during_scan)
    now_ms = await leaders.tick(waits_for=["own"])
    await until(lambda: len(leaders.requests) == 1 + during_scan)
    setattr(leaders.nodes[2], fault, True)
    leaders.holds = lambda request: False
    assert outcome(own.window(now_ms)) == (1,)
    assert not both.window(now_ms).is_complete
    assert both.window(before_ms).is_complete
    leaders.nodes[2].fenced = True
    await until(lambda: outcome(both.window(now_ms)) == (1, "unavailable"))
    far.leader_id, far.epoch_starts[2] = 1, far.end_offset
    leaders.publish_metadata()
    await until(lambda: outcome(both.window(now_ms)) == (2,))


async def test_a_backtest_reports_an_unavailable_partition_and_uses_the_search_workers(leaders):
    leaders.add_partition().append(START_MS - 1, "line")
    leaders.add_partition().leader_id, leaders.nodes[2].is_dead = 2, True
    query = leaders.put().query
    series = await past_series(leaders.context, query, leaders.caller, START_MS, START_MS)
    assert outcome(series.window(START_MS)) == (1, "unavailable")
    assert [request.is_urgent for request in leaders.requests] == [False]


async def test_a_clock_that_moves_back_loads_the_earlier_windows(leaders):
    leaders.add_partition().append(START_MS, "line")
    series = leaders.put()
    await leaders.tick(3_600_000)
    assert outcome(series.window(START_MS + STEP_MS)) == (0, "loading")
    assert outcome(series.window(await leaders.tick(STEP_MS - 3_600_000))) == (1,)


async def test_a_window_is_counted_again_only_when_its_parsers_change(leaders):
    leaders.add_partition().append(START_MS, "E|1|lost", "E|2|lost", "W|3|late")
    series = leaders.put(query="level=error")
    for code, count in (("", 0), ("E", 2), ("W", 1), ("W", 1), ("", 0)):
        leaders.publish_metadata()
        rules = [rule(levels={code: "error"})] if code else []
        leaders.image.catalog = catalog_with(ParserSet(rules))
        assert outcome(series.window(await leaders.tick())) == (count,)
    assert len(leaders.requests) == 4


async def test_signatures_are_counted_again_by_a_leader_of_another_version(leaders):
    log = leaders.add_partition()
    log.append(START_MS, "ERROR lost")
    patterns, plain = leaders.put("patterns", by_signature=True), leaders.put("plain")
    readers = []
    for version in ("0.7.0", "0.7.0", "0.8.0"):
        leaders.nodes[log.leader_id].version = version
        leaders.publish_metadata()
        assert outcome(patterns.window(await leaders.tick())) == (1,)
        readers.append((patterns.reader, plain.reader))
    assert [len(set(each)) for each in zip(*readers, strict=True)] == [2, 1]


@pytest.mark.parametrize("copies", [1, 100])
async def test_signatures_have_folders_but_the_groups_of_a_rule_by_pattern_do_not(leaders, copies):
    log = leaders.add_partition()
    for path in [*IN_VIEWS] * copies:
        log.append(START_MS, raised_in(path))
    patterns = leaders.put("patterns", by_signature=True)
    grouped = leaders.put("grouped", fields=("@pattern",))
    end_ms = await leaders.tick()
    texts = {group.labels[-1] for group in patterns.window(end_ms).groups.values()}
    assert texts == set(IN_VIEWS.values())
    [group] = grouped.window(end_ms).groups.values()
    assert (group.labels, group.count) == ((FORMER,), 3 * copies)


@pytest.mark.parametrize("copies", [1, 200])
@pytest.mark.parametrize(("accepts_exact_labels", "counts"), [(True, [1, 1]), (False, [2])])
async def test_a_leader_merges_spellings_only_if_an_evaluator_of_0_7_0_asks_for_that(
    leaders, accepts_exact_labels, counts, copies
):
    log = leaders.add_partition()
    log.append(START_MS, *[{"version": "7"}, {"version": "7.0"}] * copies)
    scan = log.scan

    def scan_as_asked(request, is_late):
        for asked in request.standing.queries:
            asked.accepts_exact_labels &= accepts_exact_labels
        return scan(request, is_late)

    log.scan = scan_as_asked
    window = leaders.put(fields=("version",)).window
    groups = window(await leaders.tick()).groups.values()
    assert [group.count / copies for group in groups] == counts
