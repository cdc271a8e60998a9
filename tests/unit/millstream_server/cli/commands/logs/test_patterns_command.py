"""``millstream patterns`` and ``search_patterns`` against a node."""

import asyncio
import json
import shlex

import pytest

from millstream import (
    Admin,
    NewTopic,
    Producer,
    async_search_patterns,
    search_patterns,
)
from millstream.testing import Cluster
from millstream_server.cli.main import main

pytestmark = pytest.mark.slow

NOON_MS = 1_769_860_800_000
ONE_PM = "2026-01-31T13:00:00Z"


def failed_requests():
    stack = 'Traceback (most recent call last):\n  File "api.py", line 7, in pay\nKeyError: card'
    for n in range(3):
        shared = {"level": "error", "trace_id": f"{n + 1:032x}", "version": f"1.{n // 2}"}
        yield shared | {"message": "payment failed", "exception": stack}
        yield shared | {"message": "GET /pay", "exception": stack, "span_kind": "server"}
        yield shared | {"message": "Answered with 500"}


@pytest.fixture(scope="module")
def address():
    """Orders arrive for 80 minutes from noon. They begin to fail a minute before 13:00."""
    with Cluster() as cluster:
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.create_topics([NewTopic("logs", partitions=2), NewTopic("api", partitions=2)])
        lines = [(n, f"INFO Order {n} placed") for n in range(80)]
        lines += [(n, f"ERROR Order {n} can't be paid\x07") for n in range(59, 80)]
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            for n, text in lines:
                producer.send("logs", text, partition=n % 2, timestamp_ms=NOON_MS + 60_000 * n)
            for n, line in enumerate(failed_requests()):
                producer.send("api", json.dumps(line), partition=n % 2, timestamp_ms=NOON_MS + n)
        yield cluster.bootstrap_servers


@pytest.fixture
def run(address, capfd):
    def run(*words, command="patterns", topic="logs"):
        return main([command, "-b", address, topic, *words]), *capfd.readouterr()

    return run


@pytest.mark.slow
def test_a_pipe_receives_a_json_line_for_each_pattern(run):
    code, out, err = run()
    placed, failed = map(json.loads, out.splitlines())
    assert (code, err, failed["count"]) == (0, "", 21)
    assert (placed["template"], placed["firstMs"]) == ("Order <*> placed", NOON_MS)
    assert (placed["example"]["text"], placed["trend"]) == ("Order 79 placed", [5] * 16)


def test_a_rise_is_measured_against_the_time_without_hits_and_its_query_can_be_pasted(run):
    _, out, _ = run("level>=error", "--new-since", ONE_PM, "--format", "text")
    title, _, example, query, *_ = map(str.strip, out.splitlines())
    assert title == "21  RISING 63x ERROR Order <*> can't be paid"
    assert example == "example  Order 79 can't be paid"
    assert run(shlex.split(query)[1], "--count", command="search") == (0, "21\n", "")


def test_problems_count_each_trace_once_and_show_their_consequences(run):
    _, out, _ = run("--problems", "--format", "text", topic="api")
    title, _, _, trace, version, effects, query, _, summary, _ = map(str.strip, out.splitlines())
    assert title == "3  ERROR KeyError @ pay (api.py)"
    assert (trace, version) == (f"trace  {3:032x}", "version  1.1, 1.0")
    assert effects == "effects  Answered with <*> (3 lines)"
    assert summary == "1 problem in 9 error lines. Each trace counts once."
    assert run(shlex.split(query)[1], "--count", command="search", topic="api") == (0, "6\n", "")
    found = json.loads(run("--problems", topic="api")[1])
    assert (found["occurrences"], found["count"], found["place"]) == (3, 6, "pay (api.py)")
    assert found["consequences"][0]["count"] == 3
    assert run("--problems", "placed")[:2] == (1, "")


def test_a_cut_list_of_patterns_says_so_on_both_streams(run):
    _, out, err = run("-n", "1")
    assert json.loads(out)["cut"] == {"omittedPatterns": 1, "ungroupedLines": 0}
    assert "omits 1 of 2 patterns" in err


def test_the_exit_code_tells_no_patterns_from_an_error(run):
    assert run("placed", "--new-since", ONE_PM)[:2] == (1, "")
    code, _, err = run("--since", "1h", "--new-since", "2h")
    assert code == 2
    assert "--since 1h must be earlier than --new-since 2h" in err


def test_the_blocking_and_the_asyncio_function_return_the_same_patterns(address):
    options = {"new_since": ONE_PM, "include_unchanged": True, "bootstrap_servers": address}
    found = search_patterns("logs", **options)
    assert [pattern.change for pattern in found] == ["rising", None]
    assert found == asyncio.run(async_search_patterns("logs", **options))


def test_a_limit_of_one_keeps_the_most_frequent_pattern(run):
    assert json.loads(run("-n", "1")[1])["count"] == 80


def test_a_period_in_the_future_is_not_reported_as_free_of_new_patterns(run, address):
    future, seen = "2200-01-01T00:00:00Z", []
    code, _, err = run("--new-since", future)
    assert code == 2
    assert "is in the future" in err
    search_patterns("logs", new_since=future, on_progress=seen.append, bootstrap_servers=address)
    assert "is in the future" in seen[-1].warnings[0]
