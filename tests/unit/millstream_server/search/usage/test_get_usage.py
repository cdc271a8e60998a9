"""`GetUsage` through the SDK, against a node."""

import asyncio
import json

import pytest

import millstream
from millstream import (
    Admin,
    InvalidRequestError,
    NewTopic,
    Producer,
    RequestTooLargeError,
)
from millstream.testing import Cluster
from millstream.v1.search_service_pb2 import SearchFailure
from millstream_server.runtime.rpc.account import SEARCH_TIME
from millstream_server.search.service import Searches
from millstream_server.search.usage import call
from millstream_server.security.quotas.accounts import ClientAccount

pytestmark = pytest.mark.slow

DAY_MS = 86_400_000
END_MS = 1_769_860_800_000
WEEK = {"since": END_MS - 7 * DAY_MS, "until": END_MS}


@pytest.fixture(scope="module")
def address():
    """Five services write a line of 100 bytes per day, and have done so before the week."""
    with Cluster() as cluster:
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.create_topics([NewTopic("logs", partitions=1)])
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            for days in range(8, 0, -1):
                for service in "abcde":
                    line = json.dumps({"service": service}).ljust(100)
                    producer.send("logs", line, timestamp_ms=END_MS - days * DAY_MS + 1000)
        yield cluster.bootstrap_servers


@pytest.fixture
def usage(address):
    return lambda *query, **options: millstream.search_usage(
        "logs", *query, bootstrap_servers=address, **WEEK | options
    )


def test_both_clients_return_every_group_and_the_total(usage, address):
    found = usage()
    assert [(group.value, group.bytes_per_day, group.change) for group in found] == [
        (service, 100, 0) for service in "abcde"
    ]
    assert (found.total.lines_per_day, found.total.daily_bytes) == (5, (500,) * 7)
    assert (found.start_ms, found.whole_days, found.cut) == (WEEK["since"], 7, None)
    assert found == asyncio.run(
        millstream.async_search_usage("logs", bootstrap_servers=address, **WEEK)
    )


def test_without_a_start_the_period_begins_with_the_first_line(usage):
    found = usage(since=None)
    assert (found.start_ms - found.first_day_ms, found.whole_days) == (1000, 7)
    assert found.total.lines == 40


def test_a_query_without_hits_has_no_groups(usage):
    found = usage("absent")
    assert (len(found), found.total.lines, found.total.bytes_per_day) == (0, 0, None)


@pytest.mark.parametrize(("top", "counts"), [(5, 1), (2, 2)])
def test_the_totals_need_a_count_only_if_groups_are_omitted(usage, monkeypatch, top, counts):
    run, requests = Searches.run, []

    def noting(searches, request, caller):
        requests.append(request)
        return run(searches, request, caller)

    monkeypatch.setattr(Searches, "run", noting)
    found = usage(top=top)
    assert (len(found), found.total.bytes_per_day) == (top, 500)
    assert sum(request.HasField("count") for request in requests) == counts


def test_a_partition_that_fails_only_in_a_later_search_is_reported_once(usage, monkeypatch):
    run = Searches.run

    async def failing(searches, request, caller):
        async for response in run(searches, request, caller):
            if not request.count.fields:
                response.progress.failures.append(SearchFailure(topic="logs", message="down"))
            yield response

    monkeypatch.setattr(Searches, "run", failing)
    states = []
    usage(top=2, allow_partial=True, on_progress=states.append)
    assert [failure.message for failure in states[-1].failures] == ["down"]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"by": ""}, "a field name has 1 to"),
        ({"top": 0}, "top must be at least 1"),
        ({"top": 10_001}, "at most 10000"),
        ({"since": END_MS}, "must be later than since"),
        ({"until": "2999-01-01"}, "use a shorter time range"),
    ],
)
def test_bad_arguments_are_rejected(usage, options, message):
    with pytest.raises(InvalidRequestError, match=message):
        usage(**options)


def test_the_days_of_all_groups_are_limited(usage, monkeypatch):
    monkeypatch.setattr(call, "_GROUP_DAYS_MAX", 4 * 7)
    assert len(usage(top=4)) == 4
    with pytest.raises(RequestTooLargeError, match="5 groups with 7 days each"):
        usage()


def test_computing_each_group_counts_against_the_search_quota(usage, monkeypatch):
    events, message_of = [], call._message_of
    monkeypatch.setattr(
        ClientAccount, "charge", lambda account, quota, amount: events.append(quota)
    )
    monkeypatch.setattr(call, "_message_of", lambda one: events.append("group") or message_of(one))
    usage(top=2)
    assert events[events.index("group") :][:4] == ["group", SEARCH_TIME] * 2


@pytest.mark.parametrize("since", [0, "1970-01-02", "0001-01-01T00:00:00Z", "20000d", "9999999d"])
def test_an_early_start_includes_all_lines(usage, since):
    assert usage(since=since).total.lines == 40
