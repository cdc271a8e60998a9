"""A time without a zone is local time in every option and argument. The local zone is Berlin's."""

import shlex
import shutil
import time
from datetime import UTC, datetime

import pytest

from millstream import (
    Admin,
    Dashboard,
    InvalidRequestError,
    NewTopic,
    OffsetSpec,
    Producer,
    SavedSearch,
    TopicPartition,
    search,
)
from millstream._client.moments import epoch_ms, received_time_text, time_text
from millstream.shared.units.times import local_zone, parse_timestamp_ms, require_zone
from millstream.v1.broker_service_pb2 import Position
from millstream_server.broker.admin.offsets import settle_position
from millstream_server.cli.main import main
from millstream_server.search.gather.request import time_ms_in
from millstream_server.testing import Cluster

HOUR_MS = 3_600_000
# Yesterday's midnight in UTC, which is within the retention.
START_MS = (int(time.time()) // 86_400 - 1) * 24 * HOUR_MS
NOON_MS = int(datetime(2026, 1, 31, 12, tzinfo=UTC).timestamp()) * 1000
ORDERS = TopicPartition("orders", 0)


def local_text(time_ms):
    return f"{datetime.fromtimestamp(time_ms / 1000, UTC).astimezone():%Y-%m-%dT%H:%M}"


@pytest.fixture
def set_zone(monkeypatch):
    def set_zone(name):
        monkeypatch.setenv("TZ", name)
        time.tzset()

    return set_zone


@pytest.fixture(scope="module")
def address():
    """A cluster with an order in each hour of yesterday."""
    with Cluster() as cluster:
        client = {"bootstrap_servers": cluster.bootstrap_servers}
        with Admin(**client) as admin, Producer(**client) as producer:
            admin.create_topics([NewTopic("orders", 1)])
            for hour in range(24):
                producer.send("orders", "order", timestamp_ms=START_MS + hour * HOUR_MS)
        yield cluster.bootstrap_servers


@pytest.mark.slow
def test_each_way_to_read_selects_the_same_records(address, capfd):
    typed = local_text(START_MS + 12 * HOUR_MS)
    for line in (
        "search orders --since {}",
        "consume orders -e --since {}",
        "consume orders -e -o @{}",
    ):
        assert main([*shlex.split(line.format(typed)), "-b", address]) == 0
        assert len(capfd.readouterr().out.splitlines()) == 12, line
    assert len(list(search("orders", since=typed, bootstrap_servers=address))) == 12
    with Admin(bootstrap_servers=address) as admin:
        assert admin.list_offsets({ORDERS: typed})[ORDERS].offset == 12
        assert admin.reset_group_offsets("second", {ORDERS: f"{typed} local"}) == {ORDERS: 12}


@pytest.mark.parametrize(
    "line",
    [
        "topic trim orders --offset @2026-01-31T12:00 --yes",
        "group reset billing --to-datetime 2026-01-31 --execute",
        "queue reset jobs --to-datetime 'yesterday 14:00'",
        "erase orders secret --since today --yes",
        "erase orders secret --until 2026-01-31T12:00 --yes",
    ],
)
@pytest.mark.slow
def test_a_command_that_deletes_or_moves_needs_a_zone(address, capfd, line):
    assert main([*shlex.split(line), "-b", address]) == 2
    assert "needs a time zone" in " ".join(capfd.readouterr().err.split())


@pytest.mark.slow
@pytest.mark.parametrize("position_of", [str, OffsetSpec.at])
def test_a_call_that_moves_a_group_needs_a_zone(address, position_of):
    position = position_of("2026-01-31T12:00")
    with Admin(bootstrap_servers=address) as admin:
        for call in (
            lambda: admin.reset_group_offsets("billing", {ORDERS: position}),
            lambda: admin.reset_partition("billing", ORDERS, position),
            lambda: admin.reset_queue("jobs", {ORDERS: position}),
        ):
            with pytest.raises(InvalidRequestError, match="needs a time zone"):
                call()


@pytest.mark.parametrize(
    "text", ["now", "-2h", "1h", "20260131", "14:00Z", "today local", "2026-01-31 +01:00", "soon"]
)
def test_an_age_or_a_time_with_a_zone_needs_none(text):
    require_zone(text, NOON_MS)


def test_only_utc_itself_needs_no_zone(set_zone):
    set_zone("UTC")
    require_zone("2026-01-31T12:00", NOON_MS)
    set_zone("Europe/London")
    with pytest.raises(ValueError, match="write '2026-01-31T12:00 local' or"):
        require_zone("2026-01-31T12:00", NOON_MS)


def test_a_client_resolves_a_local_time_and_leaves_an_age_to_the_broker():
    assert epoch_ms("since", "2026-01-31T13:00") == NOON_MS
    assert time_text("since", "2026-01-31T13:00") == "2026-01-31T12:00:00.000+00:00"
    assert time_text("since", "2026-07-31 14:00 local") == "2026-07-31T12:00:00.000+00:00"
    assert [time_text("since", text) for text in ("1h", "today UTC")] == ["1h", "today UTC"]


def test_a_broker_reads_a_time_without_a_zone_as_utc():
    position = Position(time="2026-01-31T12:00")
    settle_position(position, 0)
    assert position.timestamp_ms == time_ms_in("since", "2026-01-31T12:00", 0) == NOON_MS


@pytest.mark.parametrize("text", ["today +14:00", "00:00+14:00", "00:00 Pacific/Kiritimati"])
def test_today_is_the_day_of_the_stated_zone(text):
    assert parse_timestamp_ms(text, NOON_MS) == NOON_MS - 2 * HOUR_MS


def test_a_stored_time_gets_the_local_zone_and_remains_relative(set_zone):
    assert Dashboard("d", since="2026-07-31").since == "2026-07-31 +02:00"
    set_zone("Asia/Tokyo")
    saved = SavedSearch("s", "t", since="yesterday 14:00", until="today local")
    assert (saved.since, saved.until) == ("yesterday 14:00 Asia/Tokyo", "today Asia/Tokyo")
    assert Dashboard("d", since=received_time_text("today")).since == "today UTC"
    set_zone("UTC")
    assert Dashboard("d", since=received_time_text("today")).since == "today"


def test_the_local_zone_has_its_rules_from_a_name_a_link_or_a_copied_file(set_zone, tmp_path):
    berlin = "/usr/share/zoneinfo/Europe/Berlin"
    (link := tmp_path / "link").symlink_to(berlin)
    copy = shutil.copy(berlin, tmp_path / "copy")
    for setting, name in (
        ("Europe/Berlin", "Europe/Berlin"),
        (f":{link}", "Europe/Berlin"),
        (str(copy), "+02:00"),
    ):
        set_zone(setting)
        days = [datetime(2026, month, 1, tzinfo=local_zone()) for month in (1, 7)]
        assert [f"{day:%z}" for day in days] == ["+0100", "+0200"]
        assert SavedSearch("s", "t", since="2026-07-31").since == f"2026-07-31 {name}"
