"""The judgement of a partition, over simulated hours with the default timeout of five minutes."""

from itertools import groupby

import pytest

from millstream.shared.consumption_status import status_name
from millstream_server.coordinator.lag.deletion import deletion_in_ms
from millstream_server.coordinator.lag.progress import Observation, Progress, Timeouts

STEP_S = 10
TIMEOUTS = Timeouts(300_000)


class Partition:
    """A log and a consumer, which a coordinator samples every ten seconds."""

    def __init__(self, backlog=0, age_s=0):
        self.now_s, self.offset, self.arrivals_s = 0, 0, [-age_s] * backlog
        self.has_consumer = True
        self.fail_over()

    def seen(self):
        waiting = self.arrivals_s[self.offset :]
        waiting_ms = 1000 * (self.now_s - waiting[0]) if waiting else 0
        return Observation(self.offset, len(waiting), waiting_ms, self.has_consumer)

    def fail_over(self, committed_age_s=0):
        self.progress = Progress(TIMEOUTS, self.seen(), self.now_s * 1000, committed_age_s * 1000)

    def run(self, seconds, *, arriving=1, reading=0, consumer=True, visit=False, **options):
        """Return the statuses in turn, each with the seconds after which it began."""
        statuses, self.has_consumer = [], consumer
        for elapsed_s in range(STEP_S, seconds + 1, STEP_S):
            self.now_s += STEP_S
            self.arrivals_s += [self.now_s] * arriving
            self.offset = min(len(self.arrivals_s), self.offset + reading)
            self.progress.observe(self.seen(), self.now_s * 1000, had_visit=visit, **options)
            statuses.append((self.status(), elapsed_s))
        return [next(same) for _, same in groupby(statuses, key=lambda entry: entry[0])]

    def status(self, **options):
        return status_name(self.progress.status(self.seen(), self.now_s * 1000, **options))


def names(statuses):
    return [name for name, _ in statuses]


def test_a_consumer_that_hangs_falls_behind_after_a_minute_and_is_stuck_after_five():
    partition = Partition()
    assert names(partition.run(3600, reading=1)) == ["keeping_up"]
    assert partition.run(3600) == [("keeping_up", 10), ("falling_behind", 70), ("stuck", 310)]
    assert names(partition.run(7200, reading=2)) == ["catching_up", "keeping_up"]


def test_a_quiet_topic_keeps_up_also_when_its_next_record_arrives():
    partition = Partition()
    assert names(partition.run(86_400, arriving=0)) == ["keeping_up"]
    assert names(partition.run(10)) == ["keeping_up"]


def test_a_consumer_that_is_slower_than_its_producer_falls_behind_and_is_never_stuck():
    assert names(Partition().run(3600, arriving=3, reading=2)) == ["keeping_up", "falling_behind"]


def test_a_consumer_that_commits_every_40_seconds_catches_up_steadily():
    partition = Partition(backlog=10_000, age_s=7200)
    partition.run(10, reading=100)
    statuses = set()
    for _ in range(30):
        statuses.update(names(partition.run(30, arriving=10) + partition.run(10, reading=100)))
    assert statuses == {"catching_up"}


@pytest.mark.parametrize("pause_s", [240, 480, 86_400])
def test_a_job_that_runs_now_and_then_is_not_stuck(pause_s):
    partition, statuses = Partition(), set()
    for _ in range(3):
        statuses.update(names(partition.run(pause_s, consumer=False)))
        assert partition.status() == "no_consumer"
        # It starts slowly, and also lingers after its last commit.
        statuses.update(names(partition.run(50) + partition.run(10, reading=10**6)))
        statuses.update(names(partition.run(20)))
    assert "stuck" not in statuses


def test_a_job_that_commits_only_after_minutes_is_not_stuck_in_its_next_run():
    partition, statuses = Partition(), set()
    for _ in range(3):
        statuses.update(names(partition.run(120) + partition.run(10, reading=10**6)))
        statuses.update(names(partition.run(470, consumer=False)))
    assert "stuck" not in statuses


def test_a_consumer_that_commits_and_then_keeps_crashing_is_stuck_five_minutes_after_a_restart():
    partition = Partition(backlog=5)
    partition.run(10, reading=1)
    partition.run(10, consumer=False)
    assert partition.run(600, consumer=False, visit=True) == [("no_consumer", 10), ("stuck", 310)]


@pytest.mark.parametrize("pause_s", [10, 300])
def test_a_consumer_that_crashes_between_samples_is_stuck_until_its_offset_moves(pause_s):
    partition, statuses = Partition(), []
    while partition.now_s < 1200:
        statuses += partition.run(10, consumer=False, visit=True)
        statuses += partition.run(pause_s, consumer=False)
    assert [name for name, _ in groupby(names(statuses))] == ["no_consumer", "stuck"]
    assert names(partition.run(86_400, consumer=False)) == ["stuck"]
    assert names(partition.run(10, reading=1, consumer=False)) == ["no_consumer"]


def test_a_nightly_job_that_crashes_once_in_each_run_is_not_stuck():
    partition = Partition(backlog=5)
    for _ in range(3):
        assert "stuck" not in names(partition.run(30) + partition.run(86_400, consumer=False))


@pytest.mark.parametrize(("hung_s", "status"), [(280, "stuck"), (100, "no_consumer")])
def test_a_consumer_that_hangs_until_its_poll_interval_expires_is_stuck(hung_s, status):
    partition = Partition()
    partition.run(600, reading=1)
    partition.run(hung_s)
    assert names(partition.run(3600, consumer=False)) == [status]


def test_the_time_in_which_the_consumer_works_through_another_partition_does_not_count():
    partition = Partition()
    partition.run(600, reading=1)
    assert names(partition.run(3600, is_queued=True)) == ["keeping_up", "falling_behind"]
    assert partition.run(600) == [("falling_behind", 10), ("stuck", 300)]


@pytest.mark.parametrize(("committed_age_s", "stuck_after_s"), [(3600, 120), (0, 300)])
def test_after_a_failover_a_stuck_partition_is_unknown_until_it_is_stuck_again(
    committed_age_s, stuck_after_s
):
    partition = Partition(backlog=5, age_s=3600)
    partition.fail_over(committed_age_s)
    assert partition.run(600) == [("unknown", 10), ("stuck", stuck_after_s)]


def test_the_time_in_which_a_partition_has_no_leader_does_not_count():
    partition = Partition()
    partition.run(20)
    partition.now_s += 3600
    partition.progress.pause(partition.now_s * 1000)
    assert partition.run(600) == [("falling_behind", 10), ("stuck", 290)]


def test_a_partition_is_not_stuck_until_the_waiting_offset_is_known_to_be_a_record():
    assert "stuck" not in names(Partition().run(3600, is_record_confirmed=False))


def test_a_skip_shows_before_the_next_sample():
    partition = Partition()
    partition.run(600, arriving=0)
    partition.run(10)
    assert names(partition.run(600, arriving=0))[-1] == "stuck"
    partition.offset += 1
    assert partition.status() == "keeping_up"


def test_a_client_that_commits_without_membership_is_a_consumer():
    partition = Partition()
    partition.run(20, reading=1, consumer=False, visit=True)
    assert (partition.status(), partition.status(commits_alone=True)) == (
        "no_consumer",
        "keeping_up",
    )


@pytest.mark.parametrize(
    ("limits", "start_offset", "expected_ms"),
    [
        ((None, None), 50, None),
        ((10_000, None), 0, 6_000),
        ((1_000, None), 0, 0),
        ((None, 4096), 0, None),
        ((10_000, 4096), 50, 2_000),
        ((10_000, 4096), 150, 0),
    ],
)
def test_the_earlier_of_the_limits_decides_when_a_record_is_deleted(
    limits, start_offset, expected_ms
):
    seen = Observation(offset=100, waiting_records=100, waiting_ms=4_000, has_consumer=False)
    assert deletion_in_ms(limits, start_offset, seen) == expected_ms
