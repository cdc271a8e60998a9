"""No command calls a continuous backup complete while it is known to need a lost object."""

import pytest

from millstream import Admin
from millstream.testing import Cluster
from millstream_server.cli.main import main
from tests.tiered_topics import RECORDS, TieredTopic, archive_settings

pytestmark = pytest.mark.full


def test_a_lost_object_is_reported_until_the_backup_gives_it_up(tmp_path, capsys):
    def run(line, code=0):
        capsys.readouterr()
        result = main([*line.split(), "-b", servers, "--timeout", "60s"])
        text = " ".join("".join(capsys.readouterr()).split())
        assert result == code, text
        return text

    with Cluster(config=archive_settings(tmp_path)) as cluster:
        servers = cluster.bootstrap_servers
        with Admin(bootstrap_servers=servers) as admin:
            topic = TieredTopic(admin, {"bootstrap.servers": servers}, "logs")
            run("backup")
            topic.lose_objects()
        assert "could not replace" in run("backup --repair", 1)
        assert "cannot restore all records of logs:0" in run("backup status", 1)
        assert "only a part" in run("backup", 1)
        run(f"topic trim logs -p 0 -o {RECORDS} --yes")
        assert "lost logs:0" in run("backup --repair", 1)
        assert "Problem" not in run("backup status")
        assert "backed up the cluster" in run("backup")
