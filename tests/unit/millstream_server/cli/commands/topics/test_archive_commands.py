"""The commands show both tiers of a topic, count archived records, and report the archive's
problems."""

import json
from itertools import count
from pathlib import Path

import pytest

from millstream import Admin, TopicPartition, UnknownPartitionError
from millstream.testing import Cluster
from millstream_server.cli.main import main
from tests.tiered_topics import RECORDS, TieredTopic, archive_settings
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

NAMES = (f"logs.t{number}" for number in count())


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("archive")


@pytest.fixture(scope="module")
def cluster(folder):
    with Cluster(config=archive_settings(folder)) as running:
        yield running


@pytest.fixture(scope="module")
def admin(cluster):
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as client:
        yield client


@pytest.fixture(scope="module")
def shared(cluster, admin):
    """Half of the records are only in the archive, and the others only on the disk."""
    topic = TieredTopic(admin, {"bootstrap.servers": cluster.bootstrap_servers}, "logs.shared")
    topic.pause()
    return topic


@pytest.fixture
def topic(cluster, admin):
    created = TieredTopic(admin, {"bootstrap.servers": cluster.bootstrap_servers}, next(NAMES))
    yield created
    admin.delete_topics([created.name])


@pytest.fixture
def run(cluster, capsys):
    def run_command(line, code=0):
        capsys.readouterr()
        result = main(["topic", *line.split(), "-b", cluster.bootstrap_servers, "--timeout", "60s"])
        out, err = capsys.readouterr()
        assert result == code, err
        return json.loads(out) if "--format json" in line else out + err

    return run_command


def finding(admin, code):
    findings = admin.describe_health().findings
    return next((found.text for found in findings if found.code == code), None)


def test_describe_shows_the_tiers_the_lag_and_the_retention(shared, run):
    text = run("describe logs.shared")
    assert f"in the archive: {RECORDS} records (" in text
    assert "deleted from the archive: after 7d (retention.ms)" in text
    assert "(paused), " in text
    (described,) = run("describe logs.shared --format json")
    (partition,) = described["partitions"]
    assert (partition["localStartOffset"], partition["archiveEndOffset"]) == (RECORDS, RECORDS)
    assert described["archive"] == partition["archive"]
    assert described["archive"]["backlogBytes"] > 0
    assert Path(described["archiveUrl"].removeprefix("file://"), "topics/logs.shared").is_dir()


def test_the_list_has_the_tiers_of_tiered_topics_only(shared, run):
    run("create plain")
    wait_until(lambda: "(paused)" in run("list"))
    topics = {listed["name"]: listed for listed in run("list --format json")}
    assert topics["logs.shared"]["archive"]["sizeBytes"] > 0
    assert "archive" not in topics["plain"]


def test_settings_say_whether_and_for_how_long_a_topic_is_archived(shared, run):
    assert "lacks remote.storage.enable=true" in run("create later -c local.retention.ms=1")
    assert "is not archived" in run("resume-archiving later -y", code=1)
    text = run("alter-config later -s remote.storage.enable=true")
    assert "deleted from the archive: after 7d" in text
    assert "only stored" not in text


def test_describe_shows_no_percentage_if_files_are_larger_than_their_records(shared, run):
    assert "(including file overhead)" in run("describe logs.shared")


def test_the_rejection_of_compaction_has_only_relevant_advice(shared, run):
    text = run("alter-config logs.shared -s cleanup.policy=compact -y", code=67)
    assert "create another topic" in text
    assert "pause" not in text
    assert "clients" not in text


def test_confirmations_count_the_archived_records(shared, run):
    assert f"including {RECORDS} records (" in run("delete logs.shared", code=1)
    for position, archived in (("30", 30), ("end", RECORDS)):
        text = run(f"trim logs.shared -o {position}", code=1)
        assert f"including {archived} in the archive" in text


def test_previews_count_each_record_of_both_tiers_once(shared, admin, run):
    def preview(changes):
        (deletion,) = admin.preview_retention(shared.name, changes).topics
        return deletion.record_count, deletion.size_bytes

    usage = shared.usage()
    archived = RECORDS, usage.archive.size_bytes
    assert preview({"retention.ms": 86_400_000}) == (0, 0)
    assert preview({"retention.ms": 1}) == (2 * RECORDS, archived[1] + usage.size_bytes)
    assert preview({"retention.bytes": usage.size_bytes}) == archived
    assert preview({"remote.storage.enable": "false"}) == archived
    assert not admin.preview_retention(shared.name, {"local.retention.bytes": 1}).topics
    off = "-s remote.storage.enable=false -s remote.log.delete.on.disable=true"
    assert f"would delete about {RECORDS} records" in run(
        f"alter-config logs.shared {off} --dry-run"
    )


def test_a_trim_warns_that_the_archive_still_has_the_records(topic, run):
    text = run(f"trim {topic.name} -o 30 -y")
    assert "may still be in the archive" in text
    assert "(1 hour by default)" in text
    assert topic.usage().archive.record_count == RECORDS - 30


def test_a_stopped_partition_is_reported_and_resumed_after_a_confirmation(topic, admin, run):
    assert "found no stopped partition" in run(f"resume-archiving {topic.name}")
    assert admin.resume_archiving(TopicPartition(topic.name, 0)) == ""
    with pytest.raises(UnknownPartitionError):
        admin.resume_archiving(TopicPartition(topic.name, 1))
    topic.contradict()
    command = f"resume-archiving {topic.name}"
    assert command in wait_until(lambda: finding(admin, "ARCHIVE_STOPPED"))
    assert command in run(f"describe {topic.name}")
    assert "would resume partition 0" in run(f"{command} --dry-run")
    assert "pass --yes" in run(command, code=1)
    assert "has no partition 1" in run(f"{command} -p 1 -y", code=1)
    assert f"continues at offset {RECORDS}" in run(f"{command} -y")
    topic.wait_until_evicted()
    wait_until(lambda: not finding(admin, "ARCHIVE_STOPPED"))


def test_a_missing_object_is_reported_with_the_trim_that_gives_it_up(topic, admin, run):
    lost = topic.lose_objects()
    text = finding(admin, "ARCHIVE_OBJECT_LOST")
    assert any(path.name in text for path in lost)
    remedy = f"trim {topic.name} -p 0 -o {RECORDS}"
    assert f"`millstream topic {remedy}`" in text
    run(f"{remedy} -y")
    wait_until(lambda: not finding(admin, "ARCHIVE_OBJECT_LOST"))


def test_an_unmounted_archive_is_reported_with_its_backlog(topic, admin, folder):
    away = folder.rename(folder.with_name("away"))
    topic.append()
    wait_until(lambda: f"{topic.name}:0" in (finding(admin, "ARCHIVE_BACKLOG") or ""))
    assert topic.usage().archive.record_count == RECORDS
    away.rename(folder)
    topic.wait_until_evicted()
    wait_until(lambda: not admin.describe_health().findings)


def test_context_in_an_unmounted_archive_fails_without_retries(topic, cluster, folder, capsys):
    topic.pause()
    away = folder.rename(folder.with_name("away"))
    try:
        code = main(["search", topic.name, "line", "-C", "1", "-b", cluster.bootstrap_servers])
    finally:
        away.rename(folder)
    out, err = capsys.readouterr()
    assert (code, "line 0" in out) == (2, True)
    assert f"could not be read: offset {RECORDS - 1} cannot be read from the archive" in err


class TestLostArchive:
    """Has its own cluster, because all topics lose their archived records."""

    @pytest.fixture
    def cluster(self, tmp_path):
        (tmp_path / "archive").mkdir()
        with Cluster(config=archive_settings(tmp_path / "archive")) as running:
            yield running

    def test_health_names_the_command_that_starts_an_empty_archive(self, cluster, run, tmp_path):
        settings = {"bootstrap.servers": cluster.bootstrap_servers}
        command, folder = "resume-archiving logs.a --archive-is-lost", tmp_path / "archive"
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            topic, _ = (TieredTopic(admin, settings, name) for name in ("logs.a", "logs.b"))
            assert "is not lost" in run(f"{command} -y", code=1)
            folder.rename(tmp_path / "away")
            topic.append()
            wait_until(lambda: finding(admin, "ARCHIVE_UNUSABLE"))
            assert "create the folder" in run(f"{command} -y", code=67)
            folder.mkdir()
            wait_until(lambda: "--archive-is-lost" in finding(admin, "ARCHIVE_UNUSABLE"))
            assert "ALL topics" in run(f"{command} --dry-run")
            assert "pass --yes" in run(command, code=1)
            assert not any(folder.iterdir())
            assert f"now starts at offset {RECORDS}" in run(f"{command} -y")
            topic.wait_until_evicted()
            assert "logs.b`" in wait_until(lambda: finding(admin, "ARCHIVE_STOPPED"))
            run("resume-archiving logs.b -y")
            wait_until(lambda: not admin.describe_health().findings)
