"""``millstream restore`` creates nodes and topics from the backups of real clusters."""

import json
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from uuid import uuid4

import grpc
import pytest

from millstream import Consumer, Producer
from millstream.testing import Cluster
from millstream.v1.metadata_service_pb2 import ListTopicsRequest
from millstream.v1.metadata_service_pb2_grpc import MetadataServiceStub
from millstream_server.cli.main import main
from tests.cluster.embedded_node import EmbeddedNode
from tests.waiting import wait_until

HOOK = "alert destination create oncall --webhook http://127.0.0.1:1/hunter2"


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    with Cluster(archive_url=tmp_path_factory.mktemp("archive").as_uri()) as cluster:
        yield cluster.bootstrap_servers


@pytest.fixture
def run(servers, capsys):
    def run_command(line, code=0, at=servers):
        capsys.readouterr()
        result = main([*line.split(), "-b", at, "--timeout", "60s"])
        text = "".join(capsys.readouterr())
        assert result == code, text
        return " ".join(text.split())

    return run_command


def write(servers, topic, count=5):
    with Producer(bootstrap_servers=servers) as producer:
        for _ in range(count):
            producer.send(topic, b"line")


def read_offsets(servers, topic, count):
    offsets = []

    def has_all():
        offsets.extend(record.offset for record in consumer.consume(count, 0.2))
        return len(offsets) >= count

    with Consumer(topic, bootstrap_servers=servers, auto_offset_reset="earliest") as consumer:
        wait_until(has_all, f"the records of {topic}")
    return offsets


def wait_for_copy(run, at):
    wait_until(lambda: "no restore is in" in run("restore status", at=at), "the copy", 0.2)


def test_a_deleted_topic_returns_from_the_continuous_backup(servers, run):
    write(servers, "deleted")
    run("backup")
    assert "another name with --as" in run("restore --topic deleted --dry-run", 70)
    run("topic delete deleted --yes")
    run("backup")
    run("restore --topic deleted")
    assert read_offsets(servers, "deleted", 5) == [0, 1, 2, 3, 4]
    wait_for_copy(run, servers)
    run("backup")
    assert "several topics named deleted" in run("restore --topic deleted --as b", 67)


@pytest.mark.parametrize("topic", ["trimmed", "logs.trimmed"])
def test_trimmed_records_return_except_those_that_no_backup_saw(servers, run, tmp_path, topic):
    topic += uuid4().hex[:8]  # The test is repeated with small batches.
    write(servers, topic)
    run(f"backup {tmp_path}")
    write(servers, topic)
    run(f"topic trim {topic} -o 10 --yes")
    run(f"backup {tmp_path}")
    text = run(f"restore --topic {topic} --as {topic}2 --from {tmp_path}")
    assert "lacks the offsets 5 to 9" in text
    assert "retention.ms=-1" in text
    write(servers, f"{topic}2", 1)
    assert read_offsets(servers, f"{topic}2", 6) == [0, 1, 2, 3, 4, 10]
    wait_for_copy(run, servers)
    shutil.rmtree(tmp_path)
    assert read_offsets(servers, f"{topic}2", 6) == [0, 1, 2, 3, 4, 10]


def test_erased_records_do_not_return_from_an_older_backup(servers, run, tmp_path):
    write(servers, "leak")
    run(f"backup {tmp_path}")
    run("erase leak line --yes", 1)
    line = f"restore --topic leak --as leak2 --from {tmp_path}"
    assert "records of erasure 1" in run(line, 67)
    write(servers, "leak", 1)
    run(f"backup {tmp_path}")
    run(line)
    assert read_offsets(servers, "leak2", 1) == [5]
    wait_for_copy(run, servers)


def test_a_node_serves_no_client_until_it_has_imported_its_backup(servers, run, tmp_path):
    backup, away = tmp_path / "backup", tmp_path / "away"
    write(servers, "orders")
    run(HOOK)
    run("alert create errors orders error --above 5 --to oncall")
    run(f"backup {backup}")
    assert "enter oncall again" in run(f"restore --from {backup} --data {tmp_path}/data")
    backup.rename(away)
    node = EmbeddedNode(tmp_path)
    node.log_path.touch()
    with ThreadPoolExecutor() as pool, grpc.insecure_channel(node.address) as channel:
        try:
            started = pool.submit(node.start)
            wait_until(lambda: "importing the backup failed" in node.log_path.read_text(), "a try")
            with pytest.raises(grpc.RpcError, match="being restored"):
                MetadataServiceStub(channel).ListTopics(ListTopicsRequest(), timeout=60)
            away.rename(backup)
            started.result()
            assert "omit its URL" in run("alert destination test oncall", 1, node.address)
            assert "errors" in run("alert list", at=node.address)
            run(HOOK, at=node.address)
            wait_for_copy(run, node.address)
            node.kill()
            shutil.rmtree(backup)
            node.start()
            assert read_offsets(node.address, "orders", 5) == [0, 1, 2, 3, 4]
        finally:
            node.kill()
    assert "is not empty" in run(f"restore --from {backup} --data {tmp_path}/data", 1)


def test_the_backup_of_a_cluster_with_acls_starts_only_with_security(run, tmp_path):
    run("acl allow ann read --topic orders")
    run(f"backup {tmp_path}/backup")
    assert "--secure" in run(f"restore --from {tmp_path}/backup --data {tmp_path}/data")
    command = [sys.executable, "-m", "millstream_server.cli", "up", "--format", "jsonl"]
    command += ["--data", f"{tmp_path}/data", "-X", "listeners=127.0.0.1:0"]
    command += ["-X", "admin.listener=", "--kafka-port", "0"]
    assert b"--secure" in subprocess.run(command, capture_output=True, timeout=60).stderr
    with subprocess.Popen([*command, "--secure"], stdout=subprocess.PIPE) as up:
        try:
            address = json.loads(up.stdout.readline())["bootstrapServers"]
            admin = f"--config {tmp_path}/data/security/admin.properties"
            assert "ann" in run(f"acl list {admin}", at=address)
        finally:
            up.terminate()


@pytest.mark.parametrize(
    ("line", "code", "message"),
    [
        ("", 2, "pass either"),
        ("--data {0}/a", 2, "--from"),
        ("--from {0} --data {0}/a", 1, "has no backup"),
        ("--from {0} --topic a", 67, "has no backup"),
    ],
)
def test_a_mistake_is_explained_and_creates_nothing(run, tmp_path, line, code, message):
    assert message in run(f"restore {line.format(tmp_path)}", code)
    assert not any(tmp_path.iterdir())
