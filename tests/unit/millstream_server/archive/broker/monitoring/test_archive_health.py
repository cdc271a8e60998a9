"""The health findings about the archive."""

import pytest
from msgspec.structs import replace

from millstream.v1.monitoring_service_pb2 import ArchiveState
from millstream_metadata.backup_state import BackupState
from millstream_metadata.image import Image, TopicState
from millstream_metadata.topics import tiering
from millstream_protocol.v1.backup_metadata_pb2 import BackupCommit, BackupDestination
from millstream_protocol.v1.usage_service_pb2 import ArchiveFault, ArchiveReport
from millstream_server.archive.broker.monitoring.health import archive_findings
from millstream_server.archive.broker.monitoring.reports import describe_uploads
from millstream_server.broker.features.archive import ArchiveStatus

TIERED = tiering.marked({"remote.storage.enable": "true"})
IMAGE = Image(
    topics={
        name.encode(): TopicState(name, name.encode(), False, TIERED, ())
        for name in ("logs", "hidden")
    },
)
NO_ARCHIVE = ArchiveReport()


def report(url="file:///a", **fields):
    return ArchiveReport(url=url, **fields)


def fault(topic, **fields):
    return ArchiveFault(topic_id=topic.encode(), reason=f"a cause in {topic}", **fields)


def findings(*reports, image=IMAGE):
    found = archive_findings(
        image,
        dict(enumerate(reports, 1)),
        lambda topic: topic != "hidden",
        lambda topic: topic != "orders",
    )
    assert all(finding.advisory != (finding.code == "ARCHIVE_OBJECT_LOST") for finding in found)
    return {finding.code.removeprefix("ARCHIVE_"): finding.text for finding in found}


def test_neither_a_pause_nor_a_cluster_without_an_archive_is_a_problem():
    assert not findings(report(paused=[fault("logs")]), report())
    assert not findings(NO_ARCHIVE, image=replace(IMAGE, topics={}))


def test_brokers_without_the_url_are_named_even_if_all_lack_it():
    text = findings(report(), NO_ARCHIVE)["NOT_CONFIGURED"]
    assert text.startswith("broker 2 is running without archive.url")
    assert "set it to file:///a" in text
    assert "brokers 1 and 2" in findings(NO_ARCHIVE, NO_ARCHIVE)["NOT_CONFIGURED"]


def test_different_urls_are_reported_although_each_is_usable():
    assert findings(report(), report("file:///copy"), report())["MISMATCH"].startswith(
        "brokers 1 and 3 are using file:///a, and broker 2 is using file:///copy"
    )


def test_an_outage_gives_its_cause_once_and_sums_up_the_backlog():
    faults = [fault("logs", partition=n, backlog_bytes=10**6, lag_ms=n * 60_000) for n in (1, 2)]
    reports = [report(problem="down", behind=[behind], cleanup_fails=True) for behind in faults]
    assert findings(*reports) == {
        "UNUSABLE": "brokers 1 and 2 are unable to use the archive: down",
        "BACKLOG": "the archive's backlog for 2 partitions (logs:1, logs:2) is 2.0 MB, and 2m "
        "old: uploads continue once the archive is usable",
    }


def test_a_failure_without_a_backlog_is_reported_unless_an_outage_explains_it():
    assert "cannot be updated" in findings(report(behind=[fault("logs")]))["BACKLOG"]
    assert findings(report(problem="down", behind=[fault("logs")])).keys() == {"UNUSABLE"}


def test_a_failing_cleanup_of_a_usable_archive_is_reported():
    assert findings(report(cleanup_fails=True)).keys() == {"CLEANUP_FAILING"}


@pytest.mark.parametrize("kind", ["behind", "stopped", "unreadable"])
@pytest.mark.parametrize("topics", [["hidden"], ["hidden", "logs"]])
def test_partitions_count_once_and_a_hidden_topic_is_never_named(kind, topics):
    reported = report(**{kind: [fault(topic) for topic in (*topics, "deleted")]})
    (text,) = findings(reported, reported).values()
    assert f"{len(topics)} partition" in text
    assert "hidden" not in text
    assert ("a cause in logs" in text) == ("logs" in topics)


@pytest.mark.parametrize("problem", ["", "down"])
def test_a_backlog_counts_only_partitions_with_unarchived_records(problem):
    faults = [fault("logs"), fault("logs", partition=1, backlog_bytes=1)]
    text = findings(report(problem=problem, behind=faults))["BACKLOG"]
    assert "backlog for 1 partition (logs:1)" in text
    assert ("cannot be updated for 1 partition (logs:0)" in text) == (not problem)


@pytest.mark.parametrize(
    ("size", "is_paused", "state"),
    [(0, False, "ACTIVE"), (0, True, "PAUSED"), (1, False, "BEHIND")],
)
def test_uploads_are_behind_in_an_outage_only_with_a_backlog(size, is_paused, state):
    status = ArchiveStatus(backlog_bytes=size, is_paused=is_paused, error="down")
    usage = describe_uploads("logs", status)
    assert ArchiveState.Name(usage.state) == f"ARCHIVE_STATE_{state}"
    assert usage.problem.endswith("down")


def test_cold_objects_are_reported_once():
    cold = report(has_cold_objects=True)
    assert "file:///a are in a cold storage class" in findings(cold, cold)["OBJECT_COLD"]


def test_a_failed_check_before_an_eviction_is_reported_unless_an_outage_explains_it():
    failed = [fault("logs")]
    assert "a cause in logs" in findings(report(failed_checks=failed))["CHECK_FAILING"]
    assert findings(report(problem="down", failed_checks=failed)).keys() == {"UNUSABLE"}


def test_log_topics_from_before_the_archive_are_reported_with_the_command():
    configs = {
        "hidden": {},
        "logs": {},
        "logs.archived": TIERED,
        "logs.compacted": {"cleanup.policy": "compact"},
        "logs.opted-out": {"remote.storage.enable": "false"},
        "orders": {},
    }
    topics = {
        name.encode(): TopicState(name, name.encode(), False, own, ())
        for name, own in configs.items()
    }
    image = replace(IMAGE, topics=topics)
    assert not findings(report(), image=image)
    bound = replace(image, archive=replace(image.archive, archive_id="id"))
    text = findings(report(), image=bound)["SKIPS_TOPICS"]
    assert "2 log topics" in text
    assert "`millstream topic alter-config logs -s remote.storage.enable=true`" in text
    assert "hidden" not in text


def test_a_lost_object_is_reported_with_the_backups_that_may_have_its_records():
    def text_with(commit=None, **cuts_ms):
        known = {url: BackupDestination(url=url, cut_ms=ms) for url, ms in cuts_ms.items()}
        image = replace(IMAGE, backups=BackupState(commit, known))
        return findings(report(unreadable=[fault("logs")]), image=image)["OBJECT_LOST"]

    assert "backup" not in text_with(unfinished=0)
    assert "`millstream restore --topic logs --as NAME --from new`" in text_with(old=1, new=2)
    assert "the continuous backup may have" in text_with(BackupCommit(sequence=1))
