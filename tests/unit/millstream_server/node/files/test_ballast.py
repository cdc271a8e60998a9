"""The ballast file gives its space to essential writes."""

import errno

import pytest

from millstream_server.node.files.ballast import Ballast, wanted_bytes
from millstream_server.runtime.system.checkpoint import write_checkpoint
from millstream_server.runtime.system.production import SystemFile, SystemFiles

KIB, MB = 1024, 10**6


def no_space(*_):
    raise OSError(errno.ENOSPC, "No space left on device")


@pytest.fixture
def ballast(tmp_path):
    (tmp_path / "ballast").write_bytes(bytes(256 * KIB))
    return Ballast(str(tmp_path), SystemFiles())


def test_the_ballast_is_large_only_if_space_is_neither_ample_nor_short():
    sizes = [wanted_bytes(100 * MB, free) for free in (0, 10 * MB, 90 * MB)]
    assert sizes == [0, 256 * KIB, 2.5 * MB]
    assert wanted_bytes(100_000 * MB, 5_000 * MB) == 256 * KIB


def test_only_raft_gets_the_last_space_and_then_fails_with_advice(ballast, tmp_path, monkeypatch):
    monkeypatch.setattr(SystemFile, "write", no_space)
    for files, name, message, left_kib in (
        (ballast.broker_files, "0.log", "device$", 256),
        (ballast.broker_files, "offsets", "device$", 128),
        (ballast.raft_files, "vote", "enlarge the disk", 0),
    ):
        with pytest.raises(OSError, match=message):
            write_checkpoint(files, str(tmp_path / name), b"content")
        assert (tmp_path / "ballast").stat().st_size == left_kib * KIB


def test_a_failed_sync_is_not_retried(ballast, tmp_path, monkeypatch):
    monkeypatch.setattr(SystemFile, "sync", no_space)
    with pytest.raises(OSError, match="No space"):
        write_checkpoint(ballast.raft_files, str(tmp_path / "vote"), b"content")
    assert (tmp_path / "ballast").stat().st_size == 256 * KIB
