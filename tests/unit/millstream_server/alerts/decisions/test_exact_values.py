"""Rules compare and show all digits, and their links find the lines that have counted."""

from decimal import Decimal

import pytest
from msgspec.structs import replace

from millstream_server.alerts.decisions.condition import alert_for
from millstream_server.alerts.decisions.machine import initial_state
from millstream_server.alerts.decisions.threshold import ThresholdCondition
from millstream_server.alerts.decisions.wording import query_of, summary
from tests.fakes.alert_world import World
from tests.fakes.memory_search import MemoryCluster
from tests.fakes.standing_cluster import START_MS, STEP_MS
from tests.unit.millstream_server.search.standing.conftest import leaders  # noqa: F401

LARGE = 2**53


async def window_of(leaders, rule, lines):  # noqa: F811
    leaders.add_partition().append(START_MS, *lines)
    series = leaders.put(fields=rule.group_by, statistic=rule.statistic)
    return series, series.window(await leaders.tick())


@pytest.mark.parametrize(
    ("function", "numbers", "above", "shown"),
    [
        ("sum", [LARGE, 1], LARGE, "9,007,199,254,740,993 in 30s, above 9,007,199,254,740,992"),
        ("max", [LARGE + 3], LARGE + 3, None),
        (
            "min",
            [LARGE + 4],
            LARGE + 3,
            "740,996 in 30s, above 9,007,199,254,740,995",
        ),
        ("avg", [LARGE, LARGE + 1], LARGE, "740,992.5 in 30s, above 9,007,199,254,740,992"),
        ("avg", [LARGE + 3] * 3, LARGE + 3, None),
        ("avg", [0, 0, 1], "0.3", "0.333333 in 30s, above 0.3"),
        ("sum", ["0.1", "0.2"], "0.3", None),
        ("sum", ["0.3", "1e-20"], "0.3", "0.30000000000000000001 in 30s, above 0.3"),
        ("sum", ["0.3"], "0.29999999999999999999", "0.3 in 30s, above 0.29999999999999999999"),
        ("sum", ["100000.25"], "100000.2", "100,000.25 in 30s, above 100,000.2"),
        ("sum", ["1e23"], "1e23", None),
        ("sum", ["1e308", "1e308"], 0, ",000,000 in 30s, above 0"),
    ],
)
async def test_a_threshold_compares_all_digits(leaders, function, numbers, above, shown):  # noqa: F811
    rule = World(statistic=f"{function}(n)", above=float(above)).rule
    if Decimal(repr(rule.above)) != Decimal(above):
        rule = replace(rule, exact_above=str(above))
    series, window = await window_of(leaders, rule, [f'{{"n":{n}}}' for n in numbers])
    state = replace(initial_state(rule), floor_ms=0)
    fired = ThresholdCondition(state, STEP_MS).judge(series, window, []).fired.values()
    endings = [summary(rule, alert, "firing")[-len(shown or "") :] for alert in fired]
    assert endings == ([shown] if shown else [])


@pytest.mark.parametrize(
    ("group_by", "statistic"),
    [(("items.sku",), "sum(items.price)"), (("items.sku", "items.size"), "")],
)
async def test_the_query_of_an_alert_keeps_its_fields_paired(leaders, group_by, statistic):  # noqa: F811
    lines = [
        '{"items":[{"sku":"tea","size":"S","price":3},{"sku":"pot","size":"L","price":40}]}',
        '{"items":[{"sku":"tea","size":"L","price":5}]}',
        '{"items":[{"sku":"tea","size":"S"},{"price":7}]}',
    ]
    rule = World(group_by=group_by, statistic=statistic).rule
    series, window = await window_of(leaders, rule, lines)
    assert len(window.groups) >= 3
    for key, group in window.groups.items():
        query = query_of(rule, alert_for(series, window, key, group.labels))
        hits = (await MemoryCluster(logs=[lines]).search(query)).hits
        counted = {line.offset for line in series.newest_lines(window, key)}
        assert {hit.record.offset for hit in hits} == counted, query


async def test_the_query_of_an_alert_is_plain_without_arrays(leaders):  # noqa: F811
    rule = World(group_by=("http.method", "http.code")).rule
    series, window = await window_of(leaders, rule, ['{"http":{"method":"get","code":500}}'])
    [(key, group)] = window.groups.items()
    alert = alert_for(series, window, key, group.labels)
    assert query_of(rule, alert) == "http.method===get http.code===500"
