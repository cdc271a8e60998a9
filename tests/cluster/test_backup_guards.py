"""``millstream backup`` reaches the store that it names, and leaves no data of killed runs."""

import shutil
from contextlib import closing
from urllib.parse import unquote

import pytest

from millstream_server.archive.store.bucket_options import client_config
from millstream_server.archive.store.location import parse_url
from millstream_server.archive.store.signed_requests import MultipartUploads
from millstream_server.cli.main import main
from tests.cluster.embedded_node import EmbeddedNode
from tests.fakes.small_s3 import Rejection, SmallS3
from tests.kafka.clients.client import Record
from tests.kafka.native import Native


@pytest.fixture(scope="module")
def archive():
    with SmallS3() as server:
        yield server


@pytest.fixture(scope="module")
def native(archive, tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        use_server(patch, archive.bucket)
        folder = tmp_path_factory.mktemp("node")
        node = EmbeddedNode(folder, **archive.bucket.settings, backup_interval_ms=0)
        try:
            node.start()
            with closing(Native(node.address, "")) as client:
                client.produce(client.topic(), [Record(None, b"line")])
                yield client
        finally:
            node.kill()


def use_server(patch, bucket):
    for name, value in bucket.environment.items():
        patch.setenv(name, value)


@pytest.fixture
def run(native, capsys):
    def run_command(*words, code=0):
        capsys.readouterr()
        connection = [] if "verify" in words else ["-b", native.bootstrap]
        result = main([*map(str, words), *connection])
        text = " ".join("".join(capsys.readouterr()).split())
        assert result == code, text
        return text

    return run_command


def test_a_second_server_with_the_archives_url_gets_a_separate_backup(archive, run, monkeypatch):
    url = archive.bucket.url
    assert "to the continuous backup" in run("backup", url)
    assert "to the continuous backup" in run("backup", "--force")
    with SmallS3() as second:
        use_server(monkeypatch, second.bucket)
        assert "gets a separate backup" in run("backup", url)
        assert "is intact" in run("backup", "verify", url)
        second.objects = dict(archive.objects)
        assert "gets a separate backup" in run("backup", url)
        second.reject = lambda _: Rejection(403, "AccessDenied")
        assert "backed up" not in run("backup", url, code=1)


def test_a_backup_removes_the_file_that_a_killed_run_has_staged(run, tmp_path):
    staged = tmp_path / ".uploading" / "killed"
    staged.parent.mkdir()
    staged.write_bytes(b"hunter2")
    run("backup", tmp_path)
    assert not staged.exists()


def test_a_backup_aborts_only_its_own_abandoned_multipart_uploads(run, s3_bucket, monkeypatch):
    use_server(monkeypatch, s3_bucket)
    url = f"{s3_bucket.url}/a prefix"
    run("backup", url)
    listed = s3_bucket.client().list().collect()
    folder = next(each["path"] for each in listed if ".zst" in each["path"]).rpartition("/")[0]
    folder = unquote(folder)
    uploads = MultipartUploads(parse_url(url), client_config("s3", "", "", s3_bucket.environment))
    abandoned = f"{folder}/000000000001-0-a.backup.parquet"
    of_later_run = f"{folder}/000000000009-0-a.backup.parquet"
    foreign = "a prefix/other/000000000001-0-b.backup.parquet"
    for path in (abandoned, of_later_run, foreign):
        uploads.send("POST", path, {"uploads": ""})
    run("backup", url)
    remaining = uploads.send("GET", "", {"uploads": ""}).decode()
    assert [path in remaining for path in (abandoned, of_later_run, foreign)] == [False, True, True]


def test_verification_and_restores_do_not_pass_a_defective_backup(run, tmp_path, capsys):
    run("backup", tmp_path / "backup")
    [point] = tmp_path.glob("backup/*/*/backups/published/*")
    rival = shutil.copy(point, point.with_name(point.name.replace("-0-", "-0-0")))
    assert "seems to mix" in run("backup", "verify", tmp_path / "backup", code=1)
    rival.unlink()
    next(tmp_path.rglob("*.zst")).unlink()
    assert main(["restore", "--from", f"{tmp_path}/backup", "--data", f"{tmp_path}/data"]) == 1
    assert "cannot restore" in capsys.readouterr().err


def test_a_backup_that_has_lost_its_newest_point_is_replaced_only_by_force(native, run, tmp_path):
    folder = tmp_path / "backup"
    assert "would back up" in run("backup", folder, "--dry-run")
    assert not folder.exists()
    run("backup", folder)
    native.produce(native.topic(), [Record(None, b"line")])
    run("backup", folder)
    assert "discard" not in run("backup", folder, "--force", "--dry-run")
    for point in sorted(folder.glob("*/*/backups/published/*"), reverse=True):
        point.unlink()
        assert "is missing" in run("backup", "verify", folder, code=1)
        for options in ((), ("--repair",), ("--dry-run",)):
            assert "is missing" in run("backup", folder, *options, code=1)
    assert "would discard" in run("backup", folder, "--force", "--dry-run")
    assert "discarded" in run("backup", folder, "--force")
    assert "is intact" in run("backup", "verify", folder)


def test_the_status_fails_while_the_continuous_backup_is_blocked(archive, run):
    run("backup")
    assert "discard" not in run("backup", "--force", "--dry-run")
    published = max(key for key in archive.objects if "/published/" in key)
    rival = published.replace(".backup.point", "0.backup.point")
    archive.objects[rival] = archive.objects[published]
    run("backup", code=74)
    assert "Problem: the archive has a backup" in run("backup", "status", code=1)
    del archive.objects[rival]
    run("backup")
    assert "Problem" not in run("backup", "status")
