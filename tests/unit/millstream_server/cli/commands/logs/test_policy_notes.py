"""Searches mention the policies that may have removed their lines."""

import json
import logging
import signal
import subprocess
import sys
import time
from urllib.parse import urlencode

import pytest
from websockets.sync.client import connect

import millstream
from millstream import Admin, NewTopic, Policy, Producer
from millstream.testing import Cluster
from millstream_server.cli.commands.logs.rendering.notes import policy_note
from millstream_server.cli.main import main
from tests.cluster.loki_queries import get
from tests.security.secured import secured_cluster
from tests.waiting import LIMIT_S

pytestmark = pytest.mark.slow

SENTENCE = "The policy `health` has dropped the lines with `path=/healthz level=info` since "
SELECTOR = '{topic="logs"}'


@pytest.fixture(scope="module")
def address():
    with Cluster() as cluster:
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.create_topics([NewTopic(name, partitions=1) for name in ("logs", "web", "users")])
            health = Policy("health", "@logs", where="path=/healthz level=info", drop=True)
            admin.apply_policies([health, Policy("secrets", "users", mask="email", hash=True)])
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            for path in ("/healthz", "/cart"):
                producer.send("logs", json.dumps({"service": "a", "level": "info", "path": path}))
            for user in range(200):
                producer.send("users", f"INFO Sent a receipt to user{user}@example.com today")
        yield cluster.bootstrap_servers


@pytest.fixture
def run(address, capfd):
    return lambda *words: (main([*words, "-b", address]), *capfd.readouterr())


@pytest.mark.parametrize("words", ["search", "search --every 1h", "patterns", "fields", "usage"])
def test_a_command_prints_one_note_and_still_succeeds(run, words):
    code, out, err = run(*words.split(), "logs")
    [note] = err.splitlines()
    assert (code, "healthz" in out) == (0, False)
    assert note.startswith(f"Lines may be missing. {SENTENCE}")


def test_a_search_for_dropped_lines_explains_why_it_has_no_hits(run):
    code, _, err = run("search", "logs", "path=/healthz")
    assert (code, SENTENCE in err) == (1, True)


@pytest.mark.parametrize("words", ["logs level>=error", "users"])
def test_a_search_that_no_policy_can_affect_has_no_note(run, words):
    assert "policy" not in run("search", *words.split())[2]


def test_many_policies_are_only_named():
    policies = {name: f"About {name}." for name in "abcdefghij"} | {"": "Others are forgotten."}
    assert policy_note(policies) == (
        "Lines may be missing. The policies `a`, `b`, `c`, `d`, `e`, `f`, `g`, `h` and 2 more have "
        "dropped or sampled lines: see `millstream policy list`. Others are forgotten."
    )


def test_tail_mentions_a_policy_that_is_created_later_once(address):
    command = [sys.executable, "-m", "millstream_server.cli", "tail", "web", "-b", address]
    with (
        Admin(bootstrap_servers=address) as admin,
        Producer(bootstrap_servers=address) as producer,
        subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as tail,
    ):
        try:
            for number in range(3):
                if number == 1:
                    admin.create_policy(Policy("chatty", "web", where="noise", sample=0.25))
                producer.send("web", f"line {number}")
                assert json.loads(tail.stdout.readline())["value"] == f"line {number}"
        finally:
            tail.send_signal(signal.SIGTERM)
        [note] = tail.communicate()[1].splitlines()
    assert b"The policy `chatty` has kept only 25% of the lines with `noise` since" in note


def test_the_results_of_the_sdk_have_the_policies_without_a_warning(address, caplog):
    caplog.set_level(logging.WARNING)
    search = millstream.search("logs", bootstrap_servers=address)
    assert len(list(search)) == 1
    summaries = (millstream.search_counts, millstream.search_fields, millstream.search_patterns)
    results = [summarize("logs", bootstrap_servers=address) for summarize in summaries]
    for result in (search.progress, *results):
        assert result.removing_policies["health"].startswith(SENTENCE)
    assert not search.progress.warnings
    assert not caplog.messages


@pytest.mark.parametrize(
    ("route", "query"),
    [
        ("query_range", SELECTOR),
        ("query_range", f"count_over_time({SELECTOR}[5m])"),
        ("query", f"count_over_time({SELECTOR}[5m]) / count_over_time({SELECTOR}[1h])"),
    ],
)
def test_a_loki_query_succeeds_with_one_warning(address, route, query):
    now_s = int(time.time())
    reply = get(address, route, query=query, start=now_s - 600, end=now_s + 60)
    [warning] = reply.json["warnings"]
    assert reply.data["result"]
    assert warning.startswith(SENTENCE)


def test_a_loki_tail_warns_at_its_start(address):
    url = f"ws://{address}/loki/api/v1/tail?{urlencode({'query': SELECTOR})}"
    with connect(url, proxy=None, open_timeout=LIMIT_S) as client:
        [warning] = json.loads(client.recv(LIMIT_S))["warnings"]
    assert warning.startswith(SENTENCE)


def test_lines_with_different_hashes_have_one_pattern(address):
    [pattern] = millstream.search_patterns("users", bootstrap_servers=address)
    [group] = millstream.search_counts("users", by="@pattern", bootstrap_servers=address)
    assert "MASKED-secrets-" in pattern.example.text
    assert (pattern.count, group.count) == (200, 200)


def test_the_policies_of_forbidden_topics_stay_hidden(tmp_path):
    with secured_cluster(tmp_path) as secured:
        [address] = secured.addresses
        secured.wait_for_metadata_version()
        with Admin(bootstrap_servers=address, token=secured.admin_token) as admin:
            for name in ("open", "closed"):
                secured.create_topic(f"logs.{name}")
                admin.create_policy(Policy(name, f"logs.{name}", drop=True))
        token = secured.token("kim", ("READ", "topic:logs.open"))
        counts = millstream.search_counts("@logs", bootstrap_servers=address, token=token)
    assert list(counts.removing_policies) == ["open"]
