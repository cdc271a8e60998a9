"""The health findings about disks that fill."""

from millstream_server.cluster.health_rules import (
    ClusterFacts,
    DiskFacts,
    NodeFacts,
    SealingLagFacts,
    Severity,
    find_problems,
)

NODE = NodeFacts(1, ("broker", "coordinator"), False)
FILLING = DiskFacts(1, 10**11, 9 * 10**9, True, 11_000_000, ["logs.noisy", "secret"])


def findings(disk, problems=None):
    facts = ClusterFacts([NODE], [], True, True, (), problems or {}, disks=[disk])
    return find_problems(facts, lambda topic: topic != "secret")


def test_a_filling_disk_is_reported_with_the_time_and_the_topics_that_the_caller_may_see():
    [finding] = findings(FILLING)
    assert (finding.code, finding.severity, finding.advisory) == (
        "DISK_FILLING",
        Severity.WARNING,
        True,
    )
    assert finding.text.startswith(
        "the disk of broker 1 is 91% full (9.0 GB free), and will be full in about 3 hours "
        "(growing fastest: logs.noisy): run `millstream topic trim TOPIC -o POSITION`"
    )


def test_only_the_worst_state_of_a_disk_is_reported():
    disk = FILLING._replace(rejected_topics=["logs.noisy", "secret"])
    [finding] = findings(disk)
    assert (finding.code, finding.severity) == ("DISK_REJECTS_TOPICS", Severity.CRITICAL)
    assert "writes to 2 fast-growing topics (logs.noisy, …) are rejected" in finding.text
    assert [finding.code for finding in findings(disk, {1: "full"})] == ["DISK_REJECTS_WRITES"]


def test_a_limit_that_cannot_be_kept_is_reported():
    [finding] = findings(DiskFacts(1, 10**11, 10**11, limit_bytes=10**9, limit_obstacle="a reason"))
    assert finding.text == "broker 1 cannot keep its disk limit of 1.0 GB: a reason"


def test_damaged_folders_are_reported_with_their_size():
    disk = DiskFacts(1, 10**11, 10**11, damaged_folders=["/a.damaged"], damaged_bytes=10**9)
    [finding] = findings(disk)
    assert (finding.code, finding.severity) == ("DAMAGED_FOLDERS", Severity.WARNING)
    assert finding.text.startswith("broker 1 keeps 1.0 GB in 1 *.damaged folder (/a.damaged)")


def test_sealing_that_makes_no_progress_is_reported():
    [finding] = findings(DiskFacts(1, 10**11, 10**11, sealing_obstacle="sealing is stuck"))
    assert (finding.code, finding.text) == (
        "SEALING_STUCK",
        "on broker 1, sealing is stuck",
    )


def lag_text(*facts):
    [finding] = findings(DiskFacts(1, 10**11, 10**11, sealing_lag=SealingLagFacts(10**9, *facts)))
    assert (finding.code, finding.advisory) == ("SEALING_BEHIND", True)
    return finding.text


def test_a_sealing_backlog_of_many_partitions_calls_for_more_workers():
    assert lag_text(4, "raise log.seal.workers") == (
        "on broker 1, the sealing backlog has grown to 1.0 GB, and the broker seals 4 partitions "
        "at a time: raise log.seal.workers, or lower log.seal.niceness if the processors are "
        "busy"
    )


def test_a_sealing_backlog_of_one_partition_calls_for_more_partitions():
    text = lag_text(4, "add processors", "logs.shop", 2)
    assert "mostly in partition logs.shop:2" in text
    assert "`millstream topic add-partitions logs.shop -n 3`" in text
    assert "add processors" not in text
    assert lag_text(1, "add processors", "logs.shop", 2).endswith("at a time: add processors")


def test_a_busy_partition_is_not_named_to_a_caller_who_may_not_see_it():
    assert "secret" not in lag_text(4, "add processors", "secret", 2)


def test_a_disk_that_awaits_uploads_gets_no_advice_that_deletes_archived_records():
    [finding] = findings(FILLING._replace(awaits_uploads=True))
    assert "until they are archived" in finding.text
    assert "trim" not in finding.text
