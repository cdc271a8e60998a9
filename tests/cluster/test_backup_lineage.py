"""The backup commands explain mistakes, and choose among the backups of related clusters."""

import pytest
from msgspec.structs import replace

from millstream import Producer
from millstream.testing import Cluster
from millstream_server.archive.backup_objects.point import decode_point, encode_point
from millstream_server.backup.separate.run import SeparateBackup
from millstream_server.cli.main import main
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.restored import committed_values
from tests.waiting import wait_until


@pytest.fixture(scope="module")
def servers():
    with Cluster() as cluster:
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            for topic in ("kept", "deleted", "leak"):
                producer.send(topic, b"line")
        yield cluster.bootstrap_servers


@pytest.fixture
def run(servers, capsys, tmp_path, monkeypatch):
    def run_command(line, code=0, at=servers):
        capsys.readouterr()
        connection = [] if "verify" in line else ["-b", at, "--timeout", "60s"]
        result = main([*line.split(), *connection])
        text = "".join(capsys.readouterr())
        assert result == code, text
        return " ".join(text.split())

    monkeypatch.chdir(tmp_path)
    return run_command


def test_a_restored_cluster_shares_a_url_with_its_original(run, tmp_path):
    run("backup ./store")
    run("topic delete deleted --yes")
    run("backup store")
    [old] = [path.name for path in tmp_path.glob("store/*/*")]
    run("restore --from store --data data")
    node = EmbeddedNode(tmp_path)
    try:
        node.start()
        new = node.address
        wait_until(lambda: "no restore is in" in run("restore status", at=new), "the copy", 0.2)
        assert "erasures do not reach" in run("backup store", at=new)
        assert "using the newest" in run("backup verify store")
        assert "SUPERSEDED" in run(f"restore --from store --backup {old} --data stale")
        assert "restored from that backup" in run("restore --topic deleted", at=new)
        assert list(committed_values("deleted", bootstrap_servers=new).values()) == [b"line"]
        run("backup store")
        assert "in 2 topics" in run("backup verify store", 1)
        assert old not in run("restore --topic kept --as copy --from store --dry-run", at=new)
        assert run("restore --topic kept --from store", 70, new).endswith("with --as")
        assert "this cluster was restored from" in run("erase leak line --yes", 1, new)
        line = f"restore --topic leak --as copy --from store --backup {old}"
        assert "another cluster's backup" in run(line, 67, new)
        run("backup store", at=new)
        [original] = tmp_path.glob(f"store/*/{old}")
        assert f"forget {original.as_uri()}" in run("erase leak line", 1, new)
        run(f"backup forget {original.as_uri()} --yes", at=new)
        run("erase leak line", at=new)
    finally:
        node.kill()


def test_an_incomplete_backup_fails_verification(run, tmp_path):
    run("backup ./store")
    [path] = tmp_path.glob("store/*/*/backups/published/*.json")
    point = decode_point(path.read_bytes())
    topics = tuple(replace(topic, partitions=()) for topic in point.topics)
    path.write_bytes(encode_point(replace(point, topics=topics)))
    text = run("backup verify store", 1)
    assert "is incomplete" in text
    assert "intact" not in text


def test_an_interrupted_first_backup_is_reported_as_unfinished(run, monkeypatch):
    async def interrupt(*_):
        raise KeyboardInterrupt

    monkeypatch.setattr(SeparateBackup, "_copy", interrupt)
    assert "again to continue" in run("backup ./store", 130)
    assert "was interrupted" in run("backup verify store", 1)


def test_a_mistyped_subcommand_does_not_become_a_folder(run, tmp_path):
    assert "`millstream backup status`" in run("backup stauts", 2)
    assert "./nightly" in run("backup nightly", 2)
    assert not any(tmp_path.iterdir())


def test_a_failed_archive_is_not_blamed_on_the_cluster(run, tmp_path):
    (archive := tmp_path / "archive").mkdir()
    with Cluster(archive_url=archive.as_uri()) as cluster:
        run("backup", at=cluster.bootstrap_servers)
        archive.rename(tmp_path / "away")
        text = run("backup", 78, cluster.bootstrap_servers)
    assert "the backup failed" in text
    assert "not ready" not in text
