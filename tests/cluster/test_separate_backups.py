"""``millstream backup URL`` copies a running cluster consistently, and a restore reads the copy."""

import asyncio
import json
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import pyarrow.parquet as pq
import pytest
from pyarrow import CompressedInputStream

from millstream import NewTopic, OffsetSpec, TopicPartition
from millstream.testing import Cluster
from millstream_server.archive.backup_objects.points import find_backup
from millstream_server.archive.store.opening import open_store
from millstream_server.backup.rounds import round as rounds
from millstream_server.backup.separate.client import BackupClient
from millstream_server.cli.main import main
from tests.fakes.varied_log import seal_topic, write_varied_log
from tests.kafka.clients.client import Record
from tests.kafka.native import Native
from tests.sealing import SEAL_AT_ONCE
from tests.waiting import wait_until

pytestmark = pytest.mark.slow
CONFIG = {**SEAL_AT_ONCE, "offsets.topic.num.partitions": 2, "log.cleaner.backoff.ms": 100}


@contextmanager
def running(brokers=1, **settings):
    with (
        Cluster(brokers, config=CONFIG, **settings) as cluster,
        closing(Native(cluster.bootstrap_servers, "")) as native,
    ):
        native.cluster = cluster
        yield native


@pytest.fixture(scope="module")
def native():
    with running(3) as native:
        yield native


@pytest.fixture
def folder(tmp_path):
    return tmp_path / "backup"


@pytest.fixture
def backup(capsys):
    """Runs the command, and returns its document, or its errors if it is expected to fail."""

    def run(*arguments, code=0):
        capsys.readouterr()
        exit_code = main(["backup", *map(str, arguments), "--format", "json"])
        out, errors = capsys.readouterr()
        assert exit_code == code, errors
        return errors if code else json.loads(out)

    return run


@pytest.fixture
def after_cut(monkeypatch):
    """A list of functions, of which one runs between each final cut and its copy."""
    steps, take = [], BackupClient.take

    async def take_and_interfere(self, *, is_final):
        cut = await take(self, is_final=is_final)
        if is_final and steps:
            await asyncio.to_thread(steps.pop())
        return cut

    monkeypatch.setattr(BackupClient, "take", take_and_interfere)
    return steps


def partitions_of(folder, topic):
    async def read():
        store = open_store(folder.as_uri())
        try:
            return (await find_backup(store)).point
        finally:
            await store.close()

    return next(each.partitions for each in asyncio.run(read()).topics if each.name == topic)


def lines(count, key=None):
    return [Record(key, b"line %d" % number) for number in range(count)]


def test_every_tier_is_copied_once_and_restored_from_s3(backup, tmp_path, s3_bucket, monkeypatch):
    for name, value in s3_bucket.environment.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(rounds, "_BACKLOG_BYTES", 1)
    url = s3_bucket.url
    with running(archive_url=tmp_path.as_uri(), archive_upload_ms=1) as native:
        local = {"seal.enable": "false", "remote.storage.enable": "false"}
        plain, sealed, evicted = topics = [native.topic(configs=local) for _ in range(3)]
        for topic in topics:
            write_varied_log(native.bootstrap, topic)
        expected = {topic: native.consume(topic) for topic in topics}
        native.commit("readers", plain, 7)
        for topic in (sealed, evicted):
            seal_topic(native.bootstrap, topic)
        tiered = {"remote.storage.enable": "true", "local.retention.ms": "1"}
        native.admin.alter_configs({evicted: tiered})
        wait_until(lambda: not native.stored_bytes(evicted), "the eviction", pause_s=0.05)

        def stored(suffix):
            keys = (each["path"] for each in s3_bucket.client().list().collect())
            return {key for key in keys if key.endswith(suffix)}

        backup(url, "-b", native.bootstrap)
        assert len({key.rpartition("/")[0] for key in stored(".parquet")}) == 2
        before = stored((".parquet", ".zst", ".manifest.json"))
        seal_topic(native.bootstrap, plain)
        backup(url, "-b", native.bootstrap)
        assert stored((".parquet", ".zst", ".manifest.json")) == before

        continuous = backup("-b", native.bootstrap)
        assert backup(tmp_path, "-b", native.bootstrap)["backup"] == continuous["backup"]
        assert backup("verify", tmp_path)["backup"] == continuous["backup"]
    assert not backup("verify", url)["problems"]
    with running(restore_from=url, archive_endpoint=s3_bucket.endpoint) as restored:
        assert {topic: restored.consume(topic) for topic in topics} == expected
        assert restored.committed("readers") == {0: 7}


@pytest.mark.full
def test_no_backup_splits_a_transaction(native, backup, folder):
    topics, stopping = [native.topic(3) for _ in range(2)], threading.Event()

    def transfer(topic):
        with native.producer(topic) as producer:
            while not stopping.is_set():
                with producer.transaction():
                    for partition in range(3):
                        producer.send(topic, b"transfer", partition=partition)

    with ThreadPoolExecutor() as threads:
        transfers = [threads.submit(transfer, topic) for topic in topics]
        try:
            wait_until(lambda: all(map(native.end, topics)), "the first transactions")
            for _ in range(8):
                backup(folder, "-b", native.bootstrap)
                for topic in topics:  # Each transaction takes a record and a marker.
                    ends = [each.end_offset for each in partitions_of(folder, topic)]
                    assert len({end // 2 for end in ends}) == 1, ends
        finally:
            stopping.set()
        for done in transfers:
            done.result()
    assert len(list(folder.glob("*/*/backups/published/*"))) == 2


def test_changes_after_the_cut_do_not_affect_the_backup(native, backup, folder, after_cut):
    eager = {"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0"}
    compacted, trimmed = native.topic(configs=eager), native.topic()
    native.admin.create_topics([NewTopic(sealed := "sealed", 1, 1, {"seal.enable": "true"})])
    native.produce(compacted, [Record(b"key", b"at the cut")])
    native.produce(trimmed, lines(10))

    def is_compacted(topic):
        native.produce(topic, [Record(b"key", b"later")])
        return native.consume(topic)[0].offset > 0

    def change():
        producer.commit_transaction()
        native.admin.delete_records({TopicPartition(trimmed, 0): 4})
        for _ in range(10):  # long enough for sealing and compaction
            assert not is_compacted(compacted)
            time.sleep(0.1)
        assert not native.admin.describe_topic_usage([sealed]).topics[0].sealed_disk_bytes

    with native.producer(sealed) as producer:
        producer.begin_transaction()
        producer.send_and_wait(sealed, b"open at the cut")
        after_cut.append(change)
        backup(folder, "-b", native.bootstrap)
    wait_until(lambda: is_compacted(compacted), "compaction to continue")
    seal_topic(native.bootstrap, sealed)
    native.admin.delete_topics([sealed])
    with running(restore_from=folder.as_uri()) as restored:
        assert [record.value for record in restored.consume(compacted)] == [b"at the cut"]
        assert restored.consume(sealed) == []
        assert restored.offset(trimmed, OffsetSpec.earliest()) == 4
        assert restored.consume(trimmed) == native.consume(trimmed)


def test_a_run_that_another_has_overtaken_leaves_it_intact(native, backup, folder, after_cut):
    native.produce(topic := native.topic(), lines(3))

    def overtake():
        native.produce(topic, lines(2))
        command = [sys.executable, "-m", "millstream_server.cli", "backup", folder]
        subprocess.run([*command, "-b", native.bootstrap], check=True)

    after_cut.append(overtake)
    backup(folder, "-b", native.bootstrap)
    assert partitions_of(folder, topic)[0].end_offset == 5
    assert backup("verify", folder)["objectCount"] == len(list(folder.glob("*/*/data/*/*/*")))


def test_the_next_backup_deletes_the_objects_with_erased_records(native, backup, folder):
    topics = [native.topic(configs={"seal.enable": "false"}) for _ in range(2)]
    for topic in topics:
        native.produce(topic, [*lines(2), Record(None, b"password hunter2"), *lines(2)])
    seal_topic(native.bootstrap, topics[0])

    def formats_with_secret():
        texts = {path: CompressedInputStream(path, "zstd").read() for path in folder.rglob("*.zst")}
        for path in folder.rglob("*.parquet"):
            texts[path] = repr(pq.ParquetFile(path).read()["value"].to_pylist()).encode()
        return {path.suffix for path, text in texts.items() if b"hunter2" in text}

    backup(folder, "-b", native.bootstrap)
    assert formats_with_secret() == {".zst", ".parquet"}
    assert main(["erase", ",".join(topics), "hunter2", "--yes", "-b", native.bootstrap]) == 1
    backup(folder, "-b", native.bootstrap)
    assert not formats_with_secret()
    assert not backup("verify", folder)["problems"]


def test_verification_names_missing_and_corrupt_objects(native, backup, folder):
    native.produce(native.topic(2), lines(3), partitions=(0, 1))
    backup(folder, "-b", native.bootstrap)
    missing, corrupt, *_ = folder.rglob("*.zst")
    missing.unlink()
    corrupt.write_bytes(corrupt.read_bytes()[::-1])
    errors = backup("verify", folder, code=1)
    assert missing.name in errors
    assert corrupt.name in errors


def test_mistakes_are_explained_and_create_nothing(native, backup, folder):
    connection = "-b", native.bootstrap
    assert "needs a URL" in backup(*connection, code=67)
    assert "mount or create the folder" in backup(folder / "below", *connection, code=1)
    assert "has no backup" in backup("verify", folder.parent, code=1)
    assert main(["backup", str(folder), "--dry-run", *connection]) == 0
    assert not folder.exists()


def test_a_dead_broker_stops_a_backup_only_if_that_could_split_a_transaction(
    native, backup, folder, after_cut, monkeypatch
):
    cluster, connection, replicated = native.cluster, ("-b", native.bootstrap), native.topic(3)
    native.admin.create_topics([NewTopic("single", 1, 1)])
    native.produce("single", lines(2))
    native.cluster.advance(60)  # beyond the transactions of other tests
    backup(folder, *connection)
    native.produce("single", lines(2))
    native.produce(replicated, lines(5), partitions=range(3))
    leader_id = cluster.leader("single")
    after_cut.append(lambda: cluster.kill(leader_id))
    assert "single:0: it has no leader" in backup(folder, *connection, code=1)
    assert [each.end_offset for each in partitions_of(folder, replicated)] == [5, 5, 5]
    (stale,) = partitions_of(folder, "single")
    assert (stale.end_offset, bool(stale.stale_since_ms)) == (2, True)
    assert "records of 1 partition" in backup("verify", folder, code=1)

    cluster.restart(leader_id)
    with native.producer("both") as producer, producer.transaction():
        producer.send("single", b"half")
        producer.send(replicated, b"half", partition=0)
    native.settle("both")
    cluster.stop(leader_id)
    native.admin.list_transactions()
    with monkeypatch.context() as patch:
        patch.setattr(rounds, "_PAUSES_S", (0.1,))
        assert "could split a transaction" in backup(folder, *connection, code=1)
    assert partitions_of(folder, replicated)[0].end_offset == 5
    cluster.restart(leader_id)
    wait_until(lambda: cluster.leader("single"), "a leader")
    backup(folder, *connection)
    (current,) = partitions_of(folder, "single")
    assert (current.end_offset, current.stale_since_ms) == (6, None)
