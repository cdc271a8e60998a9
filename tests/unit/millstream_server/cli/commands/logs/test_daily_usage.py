"""The averages and trends of ``millstream usage``, with the cases that the console passes too."""

import json
from operator import itemgetter

import pytest

from millstream_server.cli.commands.logs.rendering.daily_usage import (
    GroupUsage,
    UsagePeriod,
    total_of,
)
from tests.repository import ROOT

DAY_MS = 86_400_000
CASES = json.loads((ROOT / "services/console/test/usage_cases.json").read_text())


def group_with(last_bytes, stored_days=7):
    period = UsagePeriod(0, round(stored_days * DAY_MS))
    daily_bytes = [0] * (period.day_count - len(last_bytes)) + last_bytes
    return GroupUsage("shop", "", period, [size // 10 for size in daily_bytes], daily_bytes)


def check_figures(group, case):
    growth = None if group.change is None else round(1 + group.change, 3)
    assert ("new" if group.is_new else growth) == case["growth"]
    assert group.bytes_per_day == case["bytesPerDay"]
    assert group.lines_per_day == case["bytesPerDay"] / 10


@pytest.mark.parametrize("case", CASES["groups"], ids=itemgetter("name"))
def test_partial_days_and_days_before_the_first_line_do_not_lower_the_average(case):
    check_figures(group_with(case["dailyBytes"], case["storedDays"]), case)


@pytest.mark.parametrize("case", CASES["totals"], ids=itemgetter("name"))
def test_the_total_agrees_with_the_averages_of_its_parts(case):
    groups = list(map(group_with, case["groups"]))
    check_figures(total_of(groups, group_with(case["whole"])), case)


def test_less_than_a_day_has_no_average():
    group = group_with([100], stored_days=0.5)
    assert (group.lines_per_day, group.bytes_per_day, group.change) == (None, None, None)
