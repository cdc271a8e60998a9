"""The console's days and labels follow the changes of the local clock, in a browser."""

import csv
import json
from collections import Counter
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from playwright.sync_api import expect

from millstream import Admin, NewTopic, Producer
from millstream.testing import Cluster
from tests.console.pages import button, field, heading, visit

# On 8 March, the clocks in New York went forward.
START = datetime(2026, 2, 1, 5, tzinfo=UTC)
TIMES = [START + timedelta(hours=hour) for hour in range(70 * 24)]
RANGE = {"since": "2026-02-01T05:00:00Z", "until": "2026-04-12T05:00:00Z"}


@pytest.fixture
def time_zone():
    return "America/New_York"


@pytest.fixture(scope="module")
def cluster():
    with Cluster(brokers=1, console_enable=True) as cluster:
        client = {"bootstrap_servers": cluster.bootstrap_servers}
        with Admin(**client) as admin, Producer(**client) as producer:
            admin.create_topics([NewTopic("orders", 1, configs={"retention.ms": "-1"})])
            for time in TIMES:
                for shop, total in (("large", 10), ("small", 1)):
                    order = {"message": "order", "shop": shop, "total": total}
                    producer.send("orders", json.dumps(order), timestamp_ms=time)
        yield cluster


def test_a_daily_sum_has_the_orders_of_the_local_day(page, time_zone):
    visit(page, "logs", topics="orders", tab="chart", stat="sum(total)", by="shop", top=1, **RANGE)
    expect(heading(page, "sum(total) per 1 d")).to_be_visible()
    with page.expect_download() as saved:
        button(page, "Download as CSV").click()
    zone = ZoneInfo(time_zone)
    sums = [
        (f"{datetime.fromisoformat(row['time']).astimezone(zone):%F %R}", int(row["sum(total)"]))
        for row in csv.DictReader(saved.value.path().read_text("utf-8-sig").splitlines())
    ]
    hours = Counter(f"{time.astimezone(zone):%F} 00:00" for time in TIMES)
    assert sums == [(day, 10 * count) for day, count in hours.items()]
    assert ("2026-03-08 00:00", 230) in sums


def test_each_time_is_labelled_with_its_own_zone(page):
    visit(page, "logs", topics="orders", **RANGE)
    expect(heading(page, "3,360 hits")).to_be_visible()
    expect(page.get_by_role("main")).to_contain_text("00:00:00 EST to Apr 12")
    field(page, "Time range").select_option(label="Choose a period…")
    expect(field(page, "To (EDT)")).to_have_value("2026-04-12T01:00")
    field(page, "From (EST)").fill("2026-04-01T00:00")
    expect(field(page, "From (EDT)")).to_be_visible()
