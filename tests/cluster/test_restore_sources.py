"""A restored node serves records from the backup until it has copied them.

The tests stall that copy in both directions by removing the first and the last Parquet file.
"""

import json
import shutil
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import pytest

from millstream import Consumer, OffsetSpec, TopicPartition, search
from millstream_server.cli.main import main
from tests.cluster.test_backup import millstream
from tests.fakes.varied_log import seal_topic, write_varied_log
from tests.kafka.clients.client import Record
from tests.kafka.clients.confluent import Confluent
from tests.kafka.native import Native
from tests.kafka.single_node import single_node
from tests.sealing import SEAL_AT_ONCE
from tests.tiered_topics import archive_settings
from tests.waiting import wait_until

pytestmark = pytest.mark.full
UNMERGED = {"segment.ms": "100", "retention.ms": "-1"}
TIERED = {"remote.storage.enable": "true"}
LATE_MS = 900_000


class Backups(NamedTuple):
    topic: str
    # The committed records, without the first and the last one.
    records: list[Record]
    incomplete: Path
    # A later state of the same backup. An erasure has replaced the missing files and the manifest.
    later: Path


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    folder = tmp_path_factory.mktemp("original")
    with (
        single_node(
            folder, archive_delete_delay_ms=1000, **archive_settings(folder / "archive")
        ) as node,
        closing(Native(node.address, node.kafka_bootstrap)) as native,
    ):
        yield native


@pytest.fixture(scope="module")
def backups(original, tmp_path_factory):
    """A chunk lies between sealed entries."""
    later, servers = tmp_path_factory.mktemp("later"), original.bootstrap
    topic, edge = original.topic(configs=UNMERGED), Record(None, b"edge", timestamp_ms=0)
    original.produce(topic, [edge])
    seal_topic(servers, topic)
    write_varied_log(servers, topic)
    seal_topic(servers, topic)
    original.admin.alter_configs({topic: {"seal.enable": "false"}})
    write_varied_log(servers, topic)
    original.produce(topic, [Record(None, b"late line", timestamp_ms=LATE_MS)])
    millstream(servers, "backup", later.as_uri())
    seal_topic(servers, topic)
    original.produce(topic, [edge])
    seal_topic(servers, topic)
    original.admin.alter_configs({topic: TIERED})
    millstream(servers, "backup", later.as_uri())

    incomplete = shutil.copytree(later, tmp_path_factory.mktemp("incomplete") / "backup")
    path = max(next(incomplete.rglob("*.parquet")).parent.glob("*.manifest.json"))
    manifest = json.loads(path.read_bytes())
    first, _, *_, last = manifest["segments"]
    assert first["record_count"] == last["record_count"] == 1
    assert manifest["chunks"][0]["aborted"]
    for entry in first, last:
        path.with_name(entry["parquet"]["name"]).unlink()
    assert main(["erase", topic, "edge", "--yes", "-b", servers]) == 1  # The backup has them.
    millstream(servers, "backup", later.as_uri())
    assert not (later / path.relative_to(incomplete)).exists()
    return Backups(topic, original.consume(topic), incomplete, later)


def health(native) -> str:
    return str(native.admin.describe_health().findings)


def wait_until_restored(native) -> None:
    wait_until(lambda: "RESTOR" not in health(native), lambda: health(native), 0.1)


@pytest.mark.parametrize("has_archive", [True, False], ids=["archive", "disk"])
def test_a_stalled_restore_serves_the_backup_and_finishes_from_a_later_point(
    backups, tmp_path, has_archive
):
    topic, records = backups.topic, backups.records
    expected = [(record.offset, record.value) for record in records]
    source = shutil.copytree(backups.incomplete, tmp_path / "backup")
    settings = archive_settings(tmp_path / "archive") if has_archive else SEAL_AT_ONCE
    with (
        single_node(tmp_path, restore_from=source.as_uri(), **settings) as node,
        closing(Native(node.address, node.kafka_bootstrap)) as native,
    ):
        wait_until(lambda: ".parquet" in health(native), lambda: health(native), 0.1)
        with Consumer(bootstrap_servers=node.address) as consumer:
            consumer.assign([partition := TopicPartition(topic, 0)])
            consumer.seek(partition, 1)
            read = consumer.consume(len(records), 60)
        assert [(record.offset, record.value) for record in read] == expected
        assert native.offset(topic, OffsetSpec.at(LATE_MS)) == records[-1].offset
        hits = search(topic, "", since=1, bootstrap_servers=node.address)
        assert sorted(hit.offset for hit in hits) == [
            record.offset for record in records if record.timestamp_ms
        ]

        node.kill()
        shutil.rmtree(source)
        shutil.copytree(backups.later, source)
        node.start()
        wait_until_restored(native)
        assert len([*source.rglob("*")]) == len([*backups.later.rglob("*")])
        shutil.rmtree(source)
        assert native.consume(topic) == records
        assert any(tmp_path.glob("archive/**/*.parquet")) == has_archive


def test_a_tiered_topic_is_restored_across_records_that_no_backup_saw(original, tmp_path):
    servers, url = original.bootstrap, (tmp_path / "backup").as_uri()
    topic = original.topic(configs=UNMERGED)
    original.produce(topic, [Record(None, b"trimmed")])
    millstream(servers, "backup", url)
    original.produce(topic, [Record(None, b"unseen")] * 5)
    original.admin.delete_records({TopicPartition(topic, 0): 6})
    original.produce(topic, [Record(None, b"kept")])
    original.admin.alter_configs({topic: TIERED})
    seal_topic(servers, topic)
    millstream(servers, "backup", url)

    millstream(servers, "restore", "--topic", topic, "--as", "again", "--from", url)
    wait_until_restored(original)
    shutil.rmtree(tmp_path / "backup")
    kafka = Confluent(original.kafka_bootstrap, tmp_path)
    for read in original.consume("again"), kafka.consume("again", 2, "read_committed"):
        assert [(record.offset, record.value) for record in read] == [(0, b"trimmed"), (6, b"kept")]


def test_an_erasure_finds_the_records_of_a_deleted_topic_in_the_continuous_backup(original, capfd):
    servers, topic = original.bootstrap, original.topic(configs=UNMERGED)
    write_varied_log(servers, topic)
    seal_topic(servers, topic)
    original.admin.alter_configs({topic: {"seal.enable": "false"}})
    write_varied_log(servers, topic)
    millstream(servers, "backup")
    original.admin.delete_topics([topic])
    # The exit code depends on the separate backups of earlier tests.
    main(["erase", topic, 'aborted OR "line 7."', "--yes", "-b", servers])
    assert f"{topic}: 4 matching records" in capfd.readouterr().err
