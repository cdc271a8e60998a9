"""An erasure never looks complete while its text remains."""

import json

import pytest

from millstream import Admin, AlertRule, NewTopic, Producer, search
from millstream.logging.pieces import pieces_of
from millstream.testing import Cluster
from millstream_server.erasure.broker import follow_ups
from millstream_server.erasure.planning.split_lines import PORTION_BYTES_MAX
from tests.cluster.erasing import SECRET, client, command_runner, consumed, write
from tests.cluster.uploads import post
from tests.fakes.s3_versions import delete_noncurrent_versions, enable_versioning
from tests.fakes.split_lines import whole_lines
from tests.stored_text import files_with
from tests.waiting import wait_until

CONFIRMED = ("--yes", "--wait", "200s")


@pytest.fixture
def run(capsys):
    return command_runner(capsys)


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("node")


@pytest.fixture(scope="module")
def node(folder):
    with Cluster(folder=folder, alerts_interval_ms=200, log_seal_niceness=0) as cluster:
        yield cluster


def test_headers_and_keys_are_erased_and_the_command_fails_for_names(node, folder, run):
    run(node, "topic", "create", "people", "-p", "1")
    with Producer(client(node)) as producer:
        producer.send("people", b"kept", key=b"ann")
        for name in ("host", "file", "service"):
            producer.send("people", b"started", headers=[(name, b"/srv/jdoe/app")])
        producer.send("people", b"started", key=b"user:jdoe")
        producer.send("people", b"started", headers=[("by-jdoe", b"1")])
        producer.send("people", json.dumps({"users": {"jdoe": 1}}).encode())
    for blank in ("", '""'):
        output = run(node, "erase", "people", "started", blank, *CONFIRMED, fails=True)
        assert "unset variable" in output
    output = run(node, "erase", "people", "jdoe", *CONFIRMED, fails=True)
    assert "erased 4 records" in output
    assert "the text remains in 2 further records" in output
    assert "remains in 2 further records" in run(node, "erase", "people", "jdoe", fails=True)
    assert "remains" not in run(node, "erase", "people", "jdoe", "--anywhere", *CONFIRMED)
    assert consumed(node, "people") == {0: b"kept"}
    assert files_with("jdoe", folder) == []


def test_a_split_line_is_judged_as_a_whole(node, run):
    with Admin(client(node)) as admin:
        admin.create_topics([NewTopic("long", 1, configs={"max.message.bytes": "2000"})])
    token = "".join(f"{number:04}" for number in range(700))
    lines = [json.dumps({"user": "ann", "text": "x" * 3000}), f"token={token}"]
    post(node.bootstrap_servers, "topic=long", "\n".join(lines))
    pieces = consumed(node, "long")
    assert len(pieces) > 3
    assert "no record matches" in run(node, "erase", "long", "user!=ann NOT token")
    assert "offset 0: {" in run(node, "erase", "long", "user=ann", "--dry-run")
    run(node, "erase", "long", token, *CONFIRMED)
    assert whole_lines(search("long", "", bootstrap_servers=node.bootstrap_servers)) == lines[:1]
    # Only the restored line has the whole text.
    run(node, "erase", "long", f"text={'x' * 3000}", *CONFIRMED)
    assert consumed(node, "long") == {}


def test_a_line_that_is_too_long_for_its_fields_is_reported_with_its_position(node, run):
    run(node, "topic", "create", "huge", "-p", "1")
    line = json.dumps({"user": "ann", "text": "x" * PORTION_BYTES_MAX}).encode()
    with Producer(client(node)) as producer:
        producer.send("huge", b"kept")
        for piece in pieces_of(line, 900_000):
            producer.send("huge", piece, headers=[("split_line", b"0123456789abcdef")])
    assert "@record=huge:0@1" in run(node, "erase", "huge", "user=ann", *CONFIRMED, fails=True)
    assert "@record" not in run(node, "erase", "huge", "user=ann absent", "--dry-run")
    assert "too long" not in run(node, "erase", "huge", "@record=huge:0@1", *CONFIRMED)
    assert consumed(node, "huge") == {0: b"kept"}


def test_a_time_range_does_not_leave_pieces_of_a_line_behind(node, run):
    run(node, "topic", "create", "timed", "-p", "1")
    headers = [("split_line", b"0123456789abcdef")]
    with Producer(client(node)) as producer:
        producer.send("timed", b"open-", headers=headers, timestamp_ms=1_700_000_000_000)
        producer.send("timed", b"sesame", headers=headers)
    output = run(node, "erase", "timed", "open-sesame", "--since", "1h", "--dry-run")
    assert "would erase 2 records" in output


def test_alerts_are_erased_after_a_restart_that_lost_the_query(node, folder, run, monkeypatch):
    def users(items):
        return [item.group["user"] for item in items]

    write(node, "app")
    with Admin(client(node)) as admin:
        admin.create_alert(
            AlertRule("logins", "app", above=0, group_by="user", window_ms=3_600_000)
        )
        wait_until(lambda: len(admin.list_alert_history("logins")) == 2)
        with monkeypatch.context() as patch:
            patch.setattr(follow_ups, "may_be_served", lambda *_: True)
            run(node, "erase", "app", f"{SECRET} OR unstored", "--yes", "--wait", "0s", fails=True)
            node.stop(1)
        assert files_with(SECRET, folder)
        assert files_with("unstored", folder) == []
        node.restart(1)
        wait_until(lambda: "in progress" not in run(node, "erase", "status"), pause_s=0.2)
        assert "not erased" not in run(node, "erase", "status")
        assert files_with(SECRET, folder) == []
        wait_until(lambda: users(admin.describe_alert("logins").firing) == ["ann"])
        assert users(admin.list_alert_history("logins")) == ["ann"]


@pytest.mark.full
def test_an_erasure_is_incomplete_while_a_bucket_keeps_old_versions(
    s3_server, tmp_path, run, monkeypatch
):
    archive, separate, later = (s3_server.create_bucket() for _ in range(3))
    for name, value in archive.environment.items():
        monkeypatch.setenv(name, value)
    for bucket in (archive, separate, later):
        enable_versioning(bucket)
    with Cluster(folder=tmp_path, config=archive.settings, log_seal_niceness=0) as cluster:
        write(cluster, "app")
        run(cluster, "backup")
        run(cluster, "backup", separate.url)
        output = run(cluster, "erase", "app", SECRET, *CONFIRMED, fails=True)
        assert f"erasure 1 is incomplete: the bucket of {archive.url} keeps old versions" in output
        assert "from all replicas" not in output
        delete_noncurrent_versions(archive, part_of_key="/erasures/")
        assert "old versions remain" in run(cluster, "erase", "status")
        assert "keeps old versions" in run(cluster, "health", fails=True)
        output = run(cluster, "erase", "app", SECRET, *CONFIRMED, fails=True)
        assert "erasure 1 of these topics is not complete yet" in output
        delete_noncurrent_versions(archive)
        assert "complete" in run(cluster, "erase", "status")
        with Admin(client(cluster)) as admin:
            assert "old versions" not in str(admin.describe_health())

        assert "keeps old versions" in run(cluster, "backup", separate.url)
        delete_noncurrent_versions(separate, part_of_key="/erasures/")
        assert "keeps old versions" in run(cluster, "backup", separate.url)
        assert separate.url in run(cluster, "erase", "status")
        delete_noncurrent_versions(separate)
        for bucket in (separate, later):
            assert "old versions" not in run(cluster, "backup", bucket.url)
        assert "separate backup" not in run(cluster, "erase", "status")
