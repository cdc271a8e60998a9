"""The averages and trends of ``millstream usage``."""

import pytest

from millstream_server.cli.commands.logs.rendering.daily_usage import GroupUsage, UsagePeriod

DAY_MS = 86_400_000


def group_with(daily_bytes, days):
    period = UsagePeriod(0, round(days * DAY_MS))
    return GroupUsage("shop", "", period, [size // 10 for size in daily_bytes], daily_bytes)


@pytest.mark.parametrize(
    ("daily_bytes", "days", "per_day", "change"),
    [
        pytest.param([40, 100, 100, 160], 4, 100, 1.0, id="whole days"),
        pytest.param([10, 100, 100, 100], 3.1, 100, 0.0, id="a partial first day"),
        pytest.param([0, 0, 30, 100, 100], 5, 100, 0.0, id="a group that began later"),
        pytest.param([0, 900, 0, 0], 4, 300, -1.0, id="a burst"),
        pytest.param([100, 0, 100, 0], 4, 50, -1.0, id="days without lines"),
        pytest.param([10, 100], 1.1, 100, None, id="no earlier whole day"),
        pytest.param([100], 1, 100, None, id="one day"),
        pytest.param([100], 0.5, None, None, id="less than a day"),
    ],
)
def test_partial_days_and_days_before_the_first_line_do_not_lower_the_average(
    daily_bytes, days, per_day, change
):
    group = group_with(daily_bytes, days)
    assert (group.bytes_per_day, group.change) == (per_day, change)
    assert group.lines_per_day == (per_day and per_day / 10)
    assert not group.is_new


@pytest.mark.parametrize(
    ("daily_bytes", "days", "is_new"),
    [([0, 0, 50], 3, True), ([0, 10, 50], 3, True), ([0, 50], 1.1, False)],
)
def test_a_group_is_new_after_a_whole_day_without_it(daily_bytes, days, is_new):
    group = group_with(daily_bytes, days)
    assert (group.is_new, group.change, group.bytes_per_day) == (is_new, None, 50)
