"""The arguments of a search become its request, and wrong ones are rejected before any call."""

from datetime import UTC, datetime, timedelta

import pytest

from millstream import InvalidConfigError, InvalidRequestError, search, search_counts
from millstream._client import moments
from millstream._client.moments import epoch_ms
from millstream._search.request import counts_request
from millstream_server.search.gather.request import starting_position

NOW_MS = 1_700_000_000_000


@pytest.mark.parametrize(
    ("since", "since_ms"),
    [
        (datetime(2023, 11, 14, 22, 13, 20, 1999, UTC), NOW_MS + 1),
        (datetime.fromtimestamp(NOW_MS / 1000), NOW_MS),  # noqa: DTZ006 - local time
        (timedelta(hours=1), NOW_MS - 3_600_000),
        (timedelta(0), NOW_MS),
        ("90s", NOW_MS - 90_000),
        ("2023-11-14T23:13:20+01:00", NOW_MS),
        ("yesterday 22:13:20", NOW_MS - 86_400_000),
        ("1700000000", NOW_MS),
        (0, 0),
        (-5, -5),
        (10**9, 10**9),
        (None, None),
    ],
)
def test_the_broker_reads_each_form_of_time_as_it_was_meant(since, since_ms, monkeypatch):
    monkeypatch.setattr(moments, "time_ns", lambda: NOW_MS * 10**6)
    request = counts_request("t", "", by=(), every=None, origin=None, since=since, until=None)
    assert starting_position(request, NOW_MS).since_ms == since_ms
    assert since is None or epoch_ms("since", since, NOW_MS) == since_ms


@pytest.mark.parametrize(
    ("function", "arguments", "message"),
    [
        (search, {"topics": []}, "at least one name"),
        (search, {"topics": b"logs"}, "topics must be text"),
        (search, {"query": None}, "query must be text"),
        (search, {"query": "\ud800"}, "not valid Unicode"),
        (search, {"since": 1.7e9}, "whole milliseconds"),
        (search, {"since": timedelta(hours=-1)}, "must not be negative"),
        (search, {"until": 10**18}, "years 1 to 9999"),
        (search, {"limit": -1}, "at least 0"),
        (search, {"cursor": "abc"}, "bytes of an earlier search"),
        (search_counts, {"every": timedelta(0)}, "at least 1"),
        (search_counts, {"every": "1h"}, "a timedelta or milliseconds"),
        (search_counts, {"origin": 0}, "requires every"),
    ],
)
def test_a_wrong_argument_is_named(function, arguments, message, unused_tcp_port):
    servers = f"127.0.0.1:{unused_tcp_port}"
    with pytest.raises(InvalidRequestError, match=message):
        function(**{"topics": "logs", **arguments}, bootstrap_servers=servers)


def test_a_mistyped_setting_gets_a_suggestion():
    with pytest.raises(InvalidConfigError, match=r"did you mean bootstrap\.servers"):
        search("logs", bootstrap_server="")
