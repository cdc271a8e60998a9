"""Kafka's clients on the simulated cluster, and the checks that are made for them."""

import pytest

from tests.simulation.world.group_history import GroupHistory
from tests.simulation.world.kafka.findings import Findings
from tests.simulation.world.kafka.generations import Generations
from tests.simulation.world.kafka.plans import with_kafka
from tests.simulation.world.plan import draw_plan
from tests.simulation.world.scenes import draw_scene
from tests.simulation.world.schedule import play
from tests.simulation.world.shrink import tell

PLACE = ("logs", 0)


def played(plan):
    report = play(plan)
    assert report.violations == [], tell(plan, report)
    return report


def test_readers_of_both_protocols_get_the_records_of_both():
    report = played(with_kafka(draw_plan(1, faults=False, replication_factor=3)))
    assert 0 < report.counts["kafka_acknowledged"] < report.acknowledged
    # For each protocol, one reader reads all along, and another one begins at the end.
    assert report.read == 2 * report.counts["kafka_read"] == 4 * report.acknowledged


@pytest.mark.full
def test_nothing_breaks_under_random_faults_and_the_run_is_repeatable():
    plan = with_kafka(draw_plan(11, replication_factor=3))
    report = played(plan)
    assert report.faults
    assert report.counts["kafka_acknowledged"]
    assert play(plan).trace == report.trace


@pytest.mark.full
@pytest.mark.parametrize(
    ("scene", "exercised"),
    [
        ("watermark-held-back", "kafka_error_request_timed_out"),
        ("compaction-before-truncation", "kafka_offset_for_leader_epoch"),
        ("classic-rebalances", "kafka_error_illegal_generation"),
        ("polling-rebalances", "kafka_error_stale_member_epoch"),
        ("polling-rebalances", "kafka_commits_of_older_epochs"),
    ],
)
def test_nothing_breaks_in_a_scene(scene, exercised):
    assert played(draw_scene(scene, 1)).counts[exercised]


def test_a_partition_that_may_lose_records_is_excused_for_truncation_but_not_for_dirty_reads():
    findings = Findings(lambda _: 5)
    findings.check_committed("at-the-mark", PLACE, 5)
    findings.check_committed("above-the-mark", PLACE, 6)
    for epoch in (1, 1, 2):
        findings.check_epoch(PLACE, 0, epoch)
    assert [name for name, _ in findings.violations(())] == ["above-the-mark", "epoch-changed"]
    assert [name for name, _ in findings.violations({PLACE})] == ["above-the-mark"]


def test_a_generation_has_one_assignment_although_its_leader_may_send_several():
    history = GroupHistory("readers")
    generations = Generations(history)
    generations.proposed(1, {"a": b"0", "b": b"1"})
    generations.proposed(1, {"a": b"1", "b": b"0"})
    generations.synced(1, "a", b"0")
    generations.synced(1, "b", b"1")
    assert not history.found
    generations.synced(1, "b", b"0")
    assert [name for name, _ in history.found] == ["wrong-assignment"]
