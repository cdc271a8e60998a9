"""The fault campaign tolerates skipped partitions in a backup, so they must not hide corruption."""

import shutil
from contextlib import closing

import pytest

from millstream import NewTopic
from millstream.testing import Cluster
from millstream_server.cli.main import main
from tests.kafka.clients.client import Record
from tests.kafka.native import Native
from tools.campaigns.faults.backups.commands import Commands
from tools.campaigns.faults.backups.verification import verify_backup

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def backups(tmp_path_factory):
    """A folder with a backup from before and a backup from after the loss of a partition."""
    folder = tmp_path_factory.mktemp("backups")
    with Cluster(3) as cluster, closing(Native(cluster.bootstrap_servers, "")) as native:
        native.admin.create_topics([NewTopic("single", 1, 1)])
        native.produce("single", [Record(None, b"line")])
        assert main(["backup", str(folder / "intact"), "-b", native.bootstrap]) == 0
        shutil.copytree(folder / "intact", folder / "stale")
        cluster.kill(cluster.leader("single"))
        assert main(["backup", str(folder / "stale"), "-b", native.bootstrap]) == 1
    return folder


@pytest.fixture
def commands(tmp_path):
    return Commands(servers="", folder=tmp_path)


@pytest.mark.parametrize("expected", ["intact", "stale"])
def test_a_backup_with_all_its_objects_is_not_corrupt(commands, backups, expected):
    state, output = verify_backup(commands, backups / expected)
    assert state == expected, output


@pytest.mark.parametrize("original", ["intact", "stale"])
def test_changed_objects_make_any_backup_corrupt(commands, backups, tmp_path, original):
    backup = shutil.copytree(backups / original, tmp_path / "backup")
    for path in backup.rglob("*.zst"):
        path.write_bytes(path.read_bytes()[::-1])
    state, output = verify_backup(commands, backup)
    assert state == "corrupt", output


def test_a_verification_without_a_report_counts_as_corruption(commands, tmp_path):
    (empty := tmp_path / "empty").mkdir()
    state, output = verify_backup(commands, empty)
    assert state == "corrupt", output
