"""A repair covers both the archive and the continuous backup, which share their objects."""

from contextlib import closing

import pytest

from millstream_server.cli.main import main
from tests.cluster.embedded_node import EmbeddedNode
from tests.kafka.clients.client import Record
from tests.kafka.native import Native
from tests.tiered_topics import archive_settings
from tests.waiting import wait_until

pytestmark = pytest.mark.slow


def test_the_archive_and_the_backup_are_both_repaired_whichever_finds_the_loss(tmp_path):
    archive = tmp_path / "archive"
    node = EmbeddedNode(tmp_path / "node", **archive_settings(archive), backup_interval_ms=0)

    def run(*words):
        return main([*words, "-b", node.address])

    def outlines():
        return {path for path in archive.rglob("*.outline") if ".backup" not in path.name}

    def is_backup_intact():
        return main(["backup", "verify", str(archive)]) == 0

    try:
        node.start()
        with closing(Native(node.address, "")) as native:
            configs = {"remote.storage.enable": "true", "local.retention.ms": "-1"}
            topic = native.topic(configs=configs | {"local.retention.bytes": "-1"})
            native.produce(topic, [Record(None, b"line")])
            wait_until(lambda: any(archive.glob("*/*/topics/*/*/*.head.json")))
            assert run("backup") == 0

            [first] = outlines()
            first.unlink()
            assert not is_backup_intact()
            assert run("topic", "alter-config", topic, "-s", "local.retention.ms=1") == 0
            wait_until(lambda: not any((tmp_path / "node").rglob("*.parquet")))
            wait_until(is_backup_intact, pause_s=0.1)
            assert [record.value for record in native.consume(topic)] == [b"line"]

            assert run("topic", "alter-config", topic, "-s", "local.retention.ms=-1") == 0
            before = outlines()
            native.produce(topic, [Record(None, b"next")])
            wait_until(lambda: any(archive.glob("*/*/topics/*/*/000000000003-*.head.json")))
            assert run("backup") == 0
            [second] = outlines() - before
            second.unlink()
            assert run("backup", "--repair") == 0
            wait_until(lambda: outlines() - before)
            assert is_backup_intact()
    finally:
        node.stop()
