"""Backups recover from lost objects, interruptions and rolled-back data folders."""

import shutil
from contextlib import closing, contextmanager
from itertools import count

import pytest

from millstream import Producer
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.archive.store.errors import StoreError, StoreErrorCause
from millstream_server.backup.rounds import round as rounds
from millstream_server.backup.separate.remote_log import RemoteLog
from millstream_server.cli.main import main
from tests.cluster.embedded_node import EmbeddedNode
from tests.kafka.clients.client import Record
from tests.kafka.native import Native
from tests.tiered_topics import archive_settings
from tests.waiting import wait_until

pytestmark = pytest.mark.slow
PLAIN = {"seal.enable": "false"}


@contextmanager
def running(path, **settings):
    node = EmbeddedNode(path / "node", **settings)
    try:
        node.start()
        with closing(Native(node.address, "")) as native:
            yield native
    finally:
        node.stop()


@pytest.fixture
def native(tmp_path):
    with running(tmp_path, **archive_settings(tmp_path / "archive"), backup_interval_ms=0) as node:
        yield node


def run(native, *words):
    return main([*map(str, words), "-b", native.bootstrap])


def restored(native, topic, folder):
    assert run(native, "restore", "--topic", topic, "--as", "copy", "--from", folder.as_uri()) == 0
    return [(record.offset, record.value) for record in native.consume("copy")]


@pytest.mark.parametrize("name", ["separate", "archive"])
def test_corrupt_objects_are_repaired_and_lost_records_reported(native, tmp_path, capsys, name):
    folder = tmp_path / name
    kept, *deleted = topics = [native.topic(configs=PLAIN) for _ in range(3)]
    for topic in topics:
        native.produce(topic, [Record(None, b"line")])
    topic_id = native.admin.describe_topics(deleted[:1])[0].topic_id
    assert run(native, "backup", folder) == 0
    native.admin.delete_topics(deleted)
    for pattern in ("*.zst", f"{topic_id.hex()}/*/*.manifest.json", "published/*"):
        for path in folder.rglob(pattern):
            path.write_bytes(path.read_bytes()[::-1])
    assert main(["backup", "verify", str(folder)]) == 1
    assert "--repair" in capsys.readouterr().err
    assert run(native, "backup", folder, "--repair") == 1
    errors = capsys.readouterr().err
    assert [topic for topic in topics if f"lost {topic}:0, offsets 0 to 0" in errors] == deleted
    assert run(native, "backup", folder) == main(["backup", "verify", str(folder)]) == 0
    assert restored(native, kept, folder) == [(0, b"line")]


@pytest.fixture
def large(native, monkeypatch):
    """A topic whose copy takes several steps, and its records."""
    for name in ("_BACKLOG_BYTES", "_STEP_BYTES"):
        monkeypatch.setattr(rounds, name, 1)
    monkeypatch.setattr(rounds, "_PAUSES_S", (0.0,))
    return filled_topic(native, 40)


def filled_topic(native, record_count):
    values = [bytes([number]) * 500_000 for number in range(record_count)]
    topic = native.topic(configs=PLAIN)
    settings = {"bootstrap.servers": native.bootstrap, "compression.type": "none"}
    with Producer.from_config(settings) as producer:
        for value in values:
            producer.send(topic, value)
    return topic, list(enumerate(values))


@pytest.mark.full
def test_a_restarted_broker_continues_its_first_round(tmp_path):
    folder = tmp_path / "archive"
    settings = archive_settings(folder) | {"backup.interval.ms": 0}
    with running(tmp_path, **settings) as native:
        topic, records = filled_topic(native, 150)  # more than one step
        (root,) = wait_until(lambda: list(folder.glob(f"*/{'[0-9a-f]' * 16}")))
        (root / "backups").mkdir()
        (obstacle := root / "backups" / "points").touch()
        assert run(native, "backup")
    chunks = set(folder.rglob("*.zst"))
    obstacle.unlink()
    with running(tmp_path, **settings) as native:
        assert run(native, "backup") == 0
        # The short last step has no checkpoint.
        assert len(set(folder.rglob("*.zst")) - chunks) < len(chunks) / 4
        assert restored(native, topic, folder) == records


def test_the_next_run_continues_an_interrupted_copy(native, large, tmp_path, monkeypatch):
    (topic, records), folder, save = large, tmp_path / "backup", rounds.CheckpointStore.save
    chunks = []

    async def save_and_fail(self, backups):
        await save(self, backups)
        chunks.append(set(folder.rglob("*.zst")))
        raise StoreError(StoreErrorCause.FAILED, "interrupted")

    monkeypatch.setattr(rounds.CheckpointStore, "save", save_and_fail)
    assert 0 in (run(native, "backup", folder) for _ in range(10))
    assert len(chunks) > 2
    assert chunks[0] < chunks[-1] == set(folder.rglob("*.zst"))
    assert restored(native, topic, folder) == records


@pytest.mark.full
def test_a_separate_backup_outlasts_failovers_and_replaces_missing_objects(
    native, large, tmp_path, monkeypatch, capsys
):
    (topic, records), folder = large, tmp_path / "backup"
    open_log, calls = RemoteLog.open, count()

    async def fail_every_other_step(*arguments):
        if next(calls) in (1, 3, 5, 7):
            raise ServiceError(Reason.UNAVAILABLE, "its leader is down")
        return await open_log(*arguments)

    monkeypatch.setattr(RemoteLog, "open", fail_every_other_step)
    assert run(native, "backup", folder) == 0
    assert not list(folder.rglob("checkpoints/*"))
    missing, short, *_ = folder.rglob("*.zst")
    missing.unlink()
    short.write_bytes(b"x")
    assert run(native, "backup", folder) == 0
    assert "replaced 2 missing or corrupt objects" in capsys.readouterr().err
    assert restored(native, topic, folder) == records


@pytest.mark.full
def test_a_separate_backup_follows_a_data_folder_that_was_rolled_back(tmp_path):
    folder = tmp_path / "backup"
    with running(tmp_path / "first") as native:
        topic = native.topic(configs=PLAIN)
        assert run(native, "backup", folder) == 0
    shutil.copytree(tmp_path / "first", tmp_path / "second")
    for name in ("first", "second"):
        with running(tmp_path / name) as native:
            native.produce(topic, [Record(None, name.encode())])
            assert run(native, "backup", folder) == (name == "second")
            assert run(native, "backup", folder, "--force") == 0
            assert restored(native, topic, folder) == [(0, name.encode())]
