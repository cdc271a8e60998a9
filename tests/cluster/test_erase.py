"""``millstream erase`` leaves no copy of the matching records, and changes no other record."""

import io
import json
import time
from contextlib import suppress

import pytest

from millstream import Admin, AlertRule, NewTopic, Producer, search
from millstream.testing import Cluster
from millstream_server.erasure.broker import follow_ups, matches, pending_plans
from millstream_server.storage.log.segments import DELETED_SUFFIX
from tests.cluster.erasing import SECRET, client, command_runner, consumed, leak, write
from tests.cluster.loki_pushes import as_json, push
from tests.cluster.restored import committed_values
from tests.cluster.uploads import post
from tests.sealing import SEAL_AT_ONCE, wait_until_sealed
from tests.stored_text import files_with
from tests.tiered_topics import TieredTopic, archive_settings
from tests.waiting import wait_until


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


def without_secret(values, secret=SECRET):
    return {offset: value for offset, value in values.items() if secret.encode() not in value}


@pytest.mark.full
def test_no_file_has_the_text_after_an_erasure_and_no_restore_brings_it_back(tmp_path, run):
    nodes, archive, separate = (tmp_path / name for name in ("nodes", "archive", "separate"))
    with (
        Cluster(3, folder=nodes, config=archive_settings(archive)) as cluster,
        Admin(client(cluster)) as admin,
        Producer(
            client(cluster),
            transactional_id="t",
            compression_type="gzip",
            transaction_timeout_ms=600_000,
        ) as producer,
    ):
        tiered = TieredTopic(admin, client(cluster), "logs.tiered")
        local = ("logs.sealed", "logs.open", "logs.trimmed", "logs.deleted")
        admin.create_topics([NewTopic(name, 1) for name in local])
        with suppress(ZeroDivisionError), producer.transaction():
            leak(producer, "logs.tiered")
            leak(producer, "logs.sealed")
            raise ZeroDivisionError
        for name in ("logs.tiered", *local):
            write(cluster, name)
        tiered.wait_until_evicted()
        wait_until_sealed(cluster.bootstrap_servers, "logs.sealed")
        # Reading fills the caches.
        kept = {
            name: without_secret(consumed(cluster, name)) for name in ("logs.tiered", "logs.sealed")
        }
        assert (
            len(list(search("logs.*", SECRET, bootstrap_servers=cluster.bootstrap_servers))) == 15
        )
        with producer.transaction():
            leak(producer, "logs.open")
            write(cluster, "logs.open")
            run(cluster, "backup")
            run(cluster, "backup", separate.as_uri())
            run(cluster, "topic", "trim", "logs.trimmed", "-o", "15", "--yes")
            admin.delete_topics(["logs.deleted"])
            for place in (nodes, archive, separate):
                assert files_with(SECRET, place)
            output = run(cluster, "erase", "logs.*", SECRET, "--yes", "--wait", "200s", fails=True)
            assert "erased 27 records from all replicas, the archive and its backup" in output
            assert f"millstream backup {separate.as_uri()}" in output
            assert files_with(SECRET, nodes, archive) == []
        # This read waits for the transaction's marker, which can arrive after the commit returns.
        assert len(committed_values("logs.open", bootstrap_servers=cluster.bootstrap_servers)) == 81
        assert {name: consumed(cluster, name) for name in kept} == kept
        run(cluster, "backup", separate.as_uri())
        assert files_with(SECRET, separate) == []
        assert "separate backup" not in run(cluster, "erase", "status")
        run(cluster, "restore", "--topic", "logs.deleted", "--as", "undeleted")
        assert len(consumed(cluster, "undeleted")) == 27
    with Cluster(folder=tmp_path / "restored", restore_from=archive.as_uri()) as restored:
        assert {name: consumed(restored, name) for name in kept} == kept
        wait_until(lambda: "complete" in run(restored, "erase", "status"), pause_s=0.2)
        assert "other backups" in run(restored, "erase", "status")
    assert files_with(SECRET, tmp_path) == []


@pytest.mark.full
def test_a_replica_that_was_down_is_named_and_erases_when_it_returns(tmp_path, run):
    with Cluster(3, folder=tmp_path, log_seal_niceness=0) as cluster:
        run(cluster, "topic", "create", "app", "-p", "1")
        write(cluster, "app")
        run(cluster, "topic", "create", "app.deleted", "-p", "1")
        write(cluster, "app.deleted")
        kept, down = without_secret(consumed(cluster, "app")), cluster.leader("app")
        cluster.stop(down)
        run(cluster, "topic", "delete", "app.deleted", "--yes")
        output = run(cluster, "erase", "app*", SECRET, "--yes", "--wait", "0s", fails=True)
        assert f"broker {down} (app-0): it is down" in output
        wait_until(lambda: len(files_with(SECRET, tmp_path)) == 2, pause_s=0.2)
        assert "in progress" in run(cluster, "erase", "status")
        cluster.restart(cluster.kill_leader("app"))
        cluster.restart(down)
        wait_until(lambda: "complete" in run(cluster, "erase", "status"), pause_s=0.2)
        assert files_with(SECRET, tmp_path) == []
        assert consumed(cluster, "app") == kept


def test_an_erasure_covers_replicas_that_were_reassigned_away(tmp_path, run):
    with (
        Cluster(3, folder=tmp_path, log_seal_niceness=0) as cluster,
        Admin(client(cluster)) as admin,
    ):
        admin.create_topics([NewTopic("app", 1)])
        write(cluster, "app")
        kept, leader = without_secret(consumed(cluster, "app")), cluster.leader("app")
        cluster.stop(down := leader % 3 + 1)
        run(cluster, "partition", "reassign", "app:0", "--to", str(leader), "--yes")
        wait_until(lambda: any(tmp_path.rglob(f"*{DELETED_SUFFIX}*")), pause_s=0.2)
        cluster.restart(down)
        assert len(files_with(SECRET, tmp_path)) == 3
        run(cluster, "erase", "app", SECRET, "--yes", "--wait", "50s")
        assert files_with(SECRET, tmp_path) == []
        assert consumed(cluster, "app") == kept


def test_nothing_is_erased_without_confirmation(node, run):
    write(node, "unconfirmed", "visible")
    output = run(node, "erase", "unconfirmed", "visible", fails=True)
    assert "Erase 3 records?" in output
    assert 'offset 9: {"message": "login 9", "user": "visible"}' in output
    assert "would erase 3" in run(node, "erase", "unconfirmed", "visible", "--dry-run", "--yes")
    assert "no record matches" in run(node, "erase", "unconfirmed", "visible", "--until", "1h")
    assert len(consumed(node, "unconfirmed")) == 30


def test_an_erasure_reads_its_query_from_stdin_and_never_shows_it(node, folder, run, monkeypatch):
    write(node, "piped")
    monkeypatch.setattr("sys.stdin", io.StringIO(f"{SECRET}\n"))
    assert SECRET not in run(node, "erase", "piped", "--yes", "--wait", "50s")
    assert files_with(SECRET, folder) == []


def test_invalid_erasures_are_rejected_with_the_next_step(node, run, monkeypatch):
    write(node, "bad.plain", "scattered")
    run(node, "topic", "create", "bad.table", "-c", "cleanup.policy=compact")
    monkeypatch.setattr(matches, "RUNS_MAX", 2)
    for topics, query, advice in (
        ("bad.plain,bad.table", SECRET, "tombstone"),
        ("bad.plain,missing*", SECRET, "no topic matches"),
        ("bad.plain", " ", "topic trim"),
        ("bad.plain", f'user~"{SECRET}("', "invalid at character"),
        ("bad.plain", "scattered", "several steps"),
    ):
        output = run(node, "erase", topics, query, "--yes", fails=True)
        assert advice in output
        assert SECRET not in output
    output = run(node, "erase", "bad.plain", f"user:{SECRET}", "--yes")
    assert "another tool's syntax" in output
    assert SECRET not in output
    assert "compacted topic bad.table" in run(node, "erase", "bad.*", SECRET, fails=True)
    assert len(consumed(node, "bad.plain")) == 30


def test_alerts_forget_the_groups_of_erased_lines_and_keep_the_others(node, folder, run):
    def users(items):
        return [item.group["user"] for item in items]

    write(node, "alerted", "mallory")
    with Admin(client(node)) as admin:
        admin.create_alert(
            AlertRule("logins", "alerted", above=0, group_by="user", window_ms=3_600_000)
        )
        wait_until(lambda: len(admin.list_alert_history("logins")) == 2)
        assert "only a part" in run(node, "erase", "alerted", "login mallory", "--dry-run")
        assert "alert records" in run(
            node, "erase", "alerted", "user=mallory", "--yes", "--wait", "50s"
        )
        assert files_with("mallory", folder) == []
        node.restart(1)
        wait_until(lambda: users(admin.describe_alert("logins").firing) == ["ann"])
        assert users(admin.list_alert_history("logins")) == ["ann"]
    assert "internal topic" in run(node, "erase", "__alert_history", "ann", fails=True)


@pytest.mark.full
def test_an_erasure_that_lost_its_query_and_has_no_note_is_not_complete(tmp_path, run, monkeypatch):
    async def store_no_note(context, request):
        """The erasures that 0.4.0 has stored have none."""
        return False

    with (
        Cluster(folder=tmp_path, alerts_interval_ms=200, log_seal_niceness=0) as cluster,
        Admin(client(cluster)) as admin,
    ):
        write(cluster, "app")
        admin.create_alert(
            AlertRule("logins", "app", above=0, group_by="user", window_ms=3_600_000)
        )
        wait_until(lambda: len(admin.list_alert_history("logins")) == 2)
        with monkeypatch.context() as patch:
            patch.setattr(follow_ups, "may_be_served", lambda *_: True)
            patch.setattr(pending_plans, "store_note", store_no_note)
            run(cluster, "erase", "app", SECRET, "--yes", "--wait", "0s", fails=True)
            cluster.restart(1)
        wait_until(lambda: "alerts not erased" in run(cluster, "erase", "status"), pause_s=0.2)
        run(cluster, "erase", "app", SECRET, "--yes", "--wait", "50s")
        assert files_with(SECRET, tmp_path) == []


def test_text_in_keys_headers_and_binary_values_is_erased(node, folder, run):
    run(node, "topic", "create", "logs.odd", "-p", "1")
    secret = SECRET.encode()
    with Producer(client(node)) as producer:
        producer.send("logs.odd", b"kept", key=b"ann")
        producer.send("logs.odd", b"\xff\x00" + secret + b"\xfe")
        producer.send("logs.odd", b"header", headers=[("token", b"Bearer " + secret)])
        producer.send("logs.odd", b"key", key=b"user:" + secret)
        producer.send("logs.odd", None, key=secret)
        producer.send("logs.odd", json.dumps({SECRET: 1}).encode())
    run(
        node,
        "erase",
        "logs.odd",
        f"{SECRET} OR key=*{SECRET}* OR {SECRET}=*",
        "--yes",
        "--wait",
        "50s",
    )
    assert consumed(node, "logs.odd") == {0: b"kept"}
    assert files_with(SECRET, folder) == []


@pytest.mark.full
@pytest.mark.parametrize("is_sealed", [False, True])
@pytest.mark.parametrize("route", ["push", "lines"])
def test_a_match_in_one_piece_erases_the_whole_split_line(run, route, is_sealed):
    filler = "item," * 900
    lines = [
        f"user={user} {filler} card-of-{user}" for user in ["ann"] * 100 + ["bob"] + ["ann"] * 100
    ]
    with Cluster(config=SEAL_AT_ONCE if is_sealed else {}) as cluster:
        address = cluster.bootstrap_servers
        with Admin(client(cluster)) as admin:
            admin.create_topics([NewTopic("logs", 1, configs={"max.message.bytes": "2000"})])
        if route == "push":
            push(address, as_json(({"app": "shop"}, [(time.time_ns(), line) for line in lines])))
        else:
            post(address, "service=shop", "\n".join(lines))
        if is_sealed:
            wait_until_sealed(address, "logs")
        assert "erased 600 records" in run(cluster, "erase", "logs", "user=ann", "--yes")
        assert b"".join(consumed(cluster, "logs").values()).decode() == lines[100]


def test_a_sample_shows_a_match_in_a_header(node, run):
    entry = time.time_ns(), "login", {"password": "open-sesame"}
    push(node.bootstrap_servers, as_json(({}, [entry])), {"X-Scope-OrgID": "headers"})
    output = run(node, "erase", "logs.headers", "sesame", "--dry-run")
    assert "logs.headers-0 offset 0: login\n    headers: password=open-sesame\n" in output
