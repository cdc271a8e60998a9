"""Groups as their users and operators see them."""

import subprocess
import sys
import time
from datetime import timedelta
from pathlib import Path

import pytest

from millstream import Admin, Consumer, InvalidCommitOffsetError, NewTopic, Producer, TopicPartition
from millstream.testing import Cluster

pytestmark = pytest.mark.slow

PLACE = TopicPartition("work", 0)


def command(cluster: Cluster, *words: str) -> str:
    """What a command prints."""
    return subprocess.run(
        [sys.executable, "-m", "millstream_server.cli", *words, "-b", cluster.bootstrap_servers],
        stdout=subprocess.PIPE,
        text=True,
        timeout=30,
        check=True,
    ).stdout


def test_an_operator_sees_who_came_and_went() -> None:
    with Cluster() as cluster:
        address = {"bootstrap_servers": cluster.bootstrap_servers}
        with Producer(**address) as producer:
            producer.send_and_wait("work", b"1")
        options = {**address, "group_id": "readers", "auto_offset_reset": "earliest"}
        with Consumer("work", **options, client_id="worker") as consumer:
            assert consumer.getone().value == b"1"
        with Admin(**address) as admin:
            (group,) = admin.describe_groups(["readers"])
        came, went = group.history
        assert (came.reason, came.client_id) == ("member joined", "worker")
        assert (went.reason, went.member_id) == ("member left", came.member_id)
        told = command(cluster, "group", "describe", "readers", "--history")
        assert "member joined" in told
        assert "member left" in told


def test_the_history_names_an_exceeded_poll_interval_until_the_empty_group_is_deleted() -> None:
    with Cluster() as cluster, Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics(["work"])
        options = {"group_id": "slow", "max_poll_interval_ms": 1_000, "enable_auto_commit": False}
        with Consumer("work", bootstrap_servers=cluster.bootstrap_servers, **options) as consumer:
            while not consumer.assignment():
                consumer.getmany(timeout_ms=10)
            while (group := admin.describe_groups(["slow"])[0]).members:
                time.sleep(0.05)
        assert group.history[-1].reason == "max.poll.interval.ms exceeded"
        cluster.advance(timedelta(minutes=10))
        while admin.list_groups():
            time.sleep(0.05)


def test_saved_offsets_come_back(tmp_path: Path) -> None:
    with Cluster() as cluster:
        address = {"bootstrap_servers": cluster.bootstrap_servers}
        with Producer(**address) as producer, Admin(**address) as admin:
            producer.send_many("work", [b"x"] * 9, partition=0).result(10)
            admin.alter_group_offsets("readers", {PLACE: 4})
            saved = tmp_path / "readers.json"
            saved.write_text(command(cluster, "group", "describe", "readers", "--format", "json"))
            admin.alter_group_offsets("readers", {PLACE: 9})
            told = command(cluster, "group", "reset", "readers", "--from-file", str(saved))
            assert told.split()[-4:] == ["0", "9", "4", "-"]
            assert admin.list_group_offsets("readers")[PLACE].offset == 9
            command(cluster, "group", "reset", "copy", "--from-file", str(saved), "--execute")
            assert admin.list_group_offsets("copy")[PLACE].offset == 4


def test_a_consumer_that_began_before_a_reset_does_not_undo_it() -> None:
    with Cluster() as cluster:
        address = {"bootstrap_servers": cluster.bootstrap_servers}
        options = {**address, "group_id": "readers", "auto_offset_reset": "earliest"}
        with Producer(**address) as producer:
            producer.send_many(PLACE.topic, [b"%d" % number for number in range(5)], partition=0)
        with Consumer(**options, enable_auto_commit=False) as consumer, Admin(**address) as admin:
            consumer.assign([PLACE])
            for _ in range(3):
                consumer.getone()
            consumer.commit()
            admin.alter_group_offsets("readers", {PLACE: 1})
            consumer.getone()
            with pytest.raises(InvalidCommitOffsetError, match="reset to offset 1"):
                consumer.commit()
            assert admin.list_group_offsets("readers")[PLACE].offset == 1
            consumer.seek(PLACE, 1)
            consumer.getone()
            consumer.commit()
            assert admin.list_group_offsets("readers")[PLACE].offset == 2
        with Consumer(**options) as consumer:
            consumer.assign([PLACE])
            assert consumer.getone().value == b"2"


def is_stored(folder: Path, group: str) -> bool:
    """True if a segment file has the name of the group, or one is just being replaced."""
    try:
        return any(group.encode() in path.read_bytes() for path in folder.rglob("*.log"))
    except FileNotFoundError:
        return True


def test_deleted_and_expired_groups_vanish_from_the_log(tmp_path: Path) -> None:
    config = {"offsets.topic.num.partitions": 1, "log.cleaner.backoff.ms": 100}
    with (
        Cluster(folder=tmp_path, config=config, offsets_retention_minutes="7d") as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
    ):
        admin.create_topics([NewTopic("work")])
        for group in ("deleted-group", "expired-group"):
            admin.alter_group_offsets(group, {PLACE: 0})
            assert is_stored(tmp_path, group)
        admin.delete_groups(["deleted-group"])
        while is_stored(tmp_path, "deleted-group") or is_stored(tmp_path, "expired-group"):
            cluster.advance(timedelta(days=2))
            admin.alter_group_offsets("living-group", {PLACE: 0})
            time.sleep(0.05)
        cluster.restart(1)
        assert [one.group_id for one in admin.list_groups()] == ["living-group"]
