"""How much time counts as having passed, when clocks jump and nodes restart."""

from random import Random

import pytest

from millstream_metadata.clock.decisions import (
    ALLOWANCE_MS,
    JUMPS_MAX,
    RESTART_PROBATION_MS,
    RUNNING_PROBATION_MS,
    ClockEvidence,
    accept,
    observe,
    steady_now_ms,
)
from millstream_metadata.clock.state import ClockState
from millstream_metadata.clock.timeline import CHECKPOINT_MS, Timeline, unexplained_ms
from millstream_server.cluster.clock.health import clock_findings

MINUTE = 60_000
HOUR = 60 * MINUTE
DAY = 24 * HOUR
YEAR = 365 * DAY


class Site:
    """Machines with the true time and their errors, and the controller's view of them."""

    def __init__(self, nodes=1, error_ms=0):
        self.true_ms = self.booted_ms = 57 * YEAR
        self.errors_ms = [error_ms] * nodes
        self.state = ClockState()
        self.heartbeat(is_restart=True)

    def heartbeat(self, sender_steady_ms=None, **facts):
        evidence = ClockEvidence(
            boot_id=str(self.booted_ms),
            elapsed_ms=self.true_ms - self.booted_ms,
            sender_steady_ms=sender_steady_ms,
            walls_ms={node: self.true_ms + error for node, error in enumerate(self.errors_ms, 1)},
            is_single_node=len(self.errors_ms) == 1,
            **facts,
        )
        self.state = ClockState.of((observe(self.state, evidence) or self.state).record())

    def run(self, duration_ms):
        self.true_ms += duration_ms
        self.heartbeat()

    def set_clocks(self, error_ms, **facts):
        self.errors_ms = [error_ms] * len(self.errors_ms)
        self.heartbeat(**facts)

    def reboot(self, downtime_ms, error_ms=0):
        self.true_ms = self.booted_ms = self.true_ms + downtime_ms
        self.set_clocks(error_ms, is_restart=True)

    def accept(self, keep_ages=False):
        self.state = accept(self.state, keep_ages=keep_ages)

    @property
    def now(self):
        steady_ms = steady_now_ms(self.state, str(self.booted_ms), self.true_ms - self.booted_ms)
        return Timeline(steady_ms + self.state.offset_ms, self.state.jumps)

    @property
    def unexplained_ms(self):
        return unexplained_ms(self.state.jumps)

    def write(self):
        """Return the time of a record, and let an hour pass."""
        stored_ms = self.now.wall_ms
        self.run(HOUR)
        return stored_ms

    def advice(self):
        (finding,) = clock_findings(self.state, self.now.wall_ms)
        return finding.text

    def ages(self, *stored):
        return [self.now.age_ms(stored_ms) for stored_ms in stored]


@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.parametrize("error_ms", [YEAR, -YEAR, 5 * DAY, -DAY, -50 * YEAR])
def test_records_keep_their_real_ages_during_and_after_a_jump(nodes, error_ms):
    site = Site(nodes)
    before = site.write()
    site.set_clocks(error_ms)
    during = site.write()
    assert (site.ages(before, during), site.unexplained_ms) == ([2 * HOUR, HOUR], error_ms)
    site.set_clocks(0)
    after = site.write()
    assert site.ages(before, during, after) == [3 * HOUR, 2 * HOUR, HOUR]
    assert site.unexplained_ms == 0


@pytest.mark.parametrize("error_ms", [YEAR, -YEAR, -50 * YEAR])
def test_after_a_start_with_a_wrong_clock_only_the_downtime_counts(error_ms):
    site = Site()
    before = site.write()
    site.reboot(DAY, error_ms)
    during = site.write()
    assert site.ages(before, during) == [2 * HOUR, HOUR]
    site.set_clocks(0)
    site.run(HOUR)
    assert (site.ages(before, during), site.unexplained_ms) == ([DAY + 3 * HOUR, 2 * HOUR], 0)


@pytest.mark.parametrize(("gap_ms", "real_ms"), [(ALLOWANCE_MS, 4 * DAY), (ALLOWANCE_MS + 1, 0)])
def test_a_downtime_counts_up_to_four_days(gap_ms, real_ms):
    site = Site()
    record = site.write()
    site.reboot(gap_ms)
    assert site.ages(record) == [HOUR + real_ms]


def test_repeated_gaps_share_the_four_days():
    site = Site()
    record = site.write()
    for _ in range(10):
        site.reboot(3 * DAY)
    assert (site.ages(record), site.unexplained_ms) == ([HOUR + 3 * DAY], 27 * DAY)


def test_a_clock_that_races_in_small_steps_shares_the_four_days():
    site = Site()
    record = site.write()
    for minutes in range(4 * 24 * 60 + 300):
        site.set_clocks(minutes * MINUTE)
    assert site.ages(record) == [HOUR + 4 * DAY]


def test_a_machine_that_is_off_at_night_and_on_weekends_needs_no_command():
    site = Site()
    record = site.now.wall_ms
    for hours_off in (16, 16, 16, 16, 64) * 10:
        site.run(8 * HOUR)
        site.reboot(hours_off * HOUR)
    assert (site.ages(record), site.state.jumps) == ([70 * DAY], ())


def test_a_gap_of_a_single_running_node_counts_once_the_clock_has_not_returned():
    site = Site()
    record = site.now.wall_ms
    site.set_clocks(2 * DAY)
    site.run(RUNNING_PROBATION_MS - 1)
    assert site.ages(record) == [RUNNING_PROBATION_MS - 1]
    site.run(1)
    assert site.ages(record) == [RUNNING_PROBATION_MS + 2 * DAY]
    site.set_clocks(0)
    assert site.ages(record)[0] <= RUNNING_PROBATION_MS


def test_several_running_nodes_refute_even_a_short_gap():
    site = Site(3)
    record = site.write()
    site.set_clocks(2 * DAY)
    site.run(HOUR)
    assert (site.ages(record), site.unexplained_ms) == ([2 * HOUR], 2 * DAY)


def test_the_downtime_of_a_cluster_counts_once_the_other_nodes_could_contradict_it():
    site = Site(3)
    record = site.write()
    site.reboot(DAY)
    assert site.ages(record) == [HOUR]
    site.run(RESTART_PROBATION_MS)
    assert site.ages(record) == [HOUR + DAY + RESTART_PROBATION_MS]


@pytest.mark.parametrize("errors_ms", [[YEAR, 0, 0], [0, -YEAR], [YEAR, -YEAR, 0]])
def test_the_clocks_of_a_minority_are_named_and_ignored(errors_ms):
    site = Site(len(errors_ms))
    site.errors_ms = errors_ms
    site.heartbeat()
    assert site.now == Timeline(site.true_ms)
    assert site.state.wrong_clocks_ms == {node: ms for node, ms in enumerate(errors_ms, 1) if ms}
    site.set_clocks(0)
    assert not site.state.wrong_clocks_ms


def test_nodes_that_have_not_reported_do_not_support_a_jump():
    site = Site(2)
    site.set_clocks(YEAR, silent_count=2)
    assert site.now == Timeline(site.true_ms)


def test_a_running_node_verifies_a_long_outage_of_the_controller():
    site = Site(3)
    record = site.write()
    site.true_ms = site.booted_ms = site.true_ms + 30 * DAY
    site.heartbeat(sender_steady_ms=site.state.steady_ms + 30 * DAY)
    assert (site.ages(record), site.state.jumps) == ([30 * DAY + HOUR], ())


def test_the_monotonic_clock_verifies_a_long_stop_without_a_reboot():
    site = Site()
    record = site.write()
    site.true_ms += 30 * DAY
    site.heartbeat(is_restart=True)
    assert site.ages(record) == [30 * DAY + HOUR]


def test_accepting_downtimes_ages_only_the_records_from_before_each():
    site = Site()
    records = []
    for downtime_ms in (10 * DAY, 20 * DAY):
        records.append(site.write())
        site.reboot(downtime_ms)
    records.append(site.write())
    site.accept()
    assert site.ages(*records) == [10 * DAY + 3 * HOUR, 2 * HOUR, HOUR]
    site.accept()
    assert site.ages(*records) == [30 * DAY + 3 * HOUR, 20 * DAY + 2 * HOUR, HOUR]


@pytest.mark.parametrize("error_ms", [YEAR, -50 * YEAR])
def test_the_correction_of_a_clock_that_was_always_wrong_keeps_the_ages(error_ms):
    site = Site(error_ms=error_ms)
    record = site.write()
    site.set_clocks(0)
    site.accept(keep_ages=True)
    assert (site.ages(record), site.unexplained_ms) == ([HOUR], 0)


def test_an_idle_cluster_stores_the_time_only_at_checkpoints():
    site = Site()
    site.run(CHECKPOINT_MS - 1)
    assert site.state.revision == 1
    site.run(1)
    assert site.state.revision == 2


def test_nothing_is_old_on_a_stale_timeline_except_for_monitoring():
    now = Timeline(57 * YEAR, is_stale=True)
    assert (now.age_ms(50 * YEAR), now.as_known().age_ms(50 * YEAR)) == (0, 7 * YEAR)


@pytest.mark.parametrize("seed", range(40))
def test_no_history_of_wrong_clocks_makes_a_record_older_than_it_is(seed):
    random = Random(seed)
    site = Site(random.choice((1, 3)))
    records = []
    for _ in range(100):
        records.append((site.now.wall_ms, site.true_ms))
        site.run(random.choice((1000, 5 * MINUTE, HOUR, 3 * DAY)))
        error_ms = random.choice((0, 0, YEAR, -YEAR, 10 * YEAR, -50 * YEAR))
        if random.random() < 0.3:
            site.reboot(random.choice((MINUTE, HOUR, DAY)), error_ms)
        else:
            site.set_clocks(error_ms)
        for stored_ms, true_ms in random.sample(records, min(5, len(records))):
            assert site.now.age_ms(stored_ms) <= site.true_ms - true_ms + CHECKPOINT_MS + MINUTE


def test_a_later_restart_counts_by_itself_and_does_not_excuse_a_refuted_jump():
    site = Site(3)
    record = site.write()
    site.set_clocks(3 * DAY)
    site.reboot(HOUR, 3 * DAY)
    site.run(HOUR)
    assert (site.ages(record), site.unexplained_ms) == ([3 * HOUR], 3 * DAY)


def test_records_keep_their_ages_on_a_machine_that_always_boots_in_1970():
    site = Site()
    records = []
    for _ in range(JUMPS_MAX):
        records.append((site.now.wall_ms, site.true_ms))
        site.run(8 * HOUR)
        site.reboot(16 * HOUR, error_ms=-site.true_ms)
        site.set_clocks(0)
        site.run(HOUR)
    assert (len(site.state.jumps), site.unexplained_ms) == (JUMPS_MAX, 0)
    assert all(site.ages(stored_ms) == [site.true_ms - true_ms] for stored_ms, true_ms in records)


def test_the_first_time_is_the_median_of_all_running_nodes():
    site = Site(3)
    site.state = ClockState()
    site.errors_ms = [-YEAR, 0, 0]
    site.heartbeat(silent_count=1)
    assert not site.state.has_time
    site.heartbeat()
    assert site.now == Timeline(site.true_ms)


@pytest.mark.parametrize("error_ms", [YEAR, -YEAR, DAY, -DAY])
@pytest.mark.parametrize("sender_jumps", [False, True])
def test_a_delay_keeps_its_length_across_jumps(error_ms, sender_jumps):
    site = Site(3)
    site.set_clocks(error_ms)
    site.run(HOUR)
    sent_ms = site.true_ms + error_ms * sender_jumps
    due_ms = site.now.due_ms(sent_ms + 3 * HOUR, sent_ms=sent_ms, appended_ms=site.now.wall_ms)
    assert due_ms - site.now.continuous_ms == 3 * HOUR
    site.run(HOUR)
    site.set_clocks(0)
    assert due_ms - site.now.continuous_ms == 2 * HOUR


def test_an_accepted_downtime_ages_the_records_since_an_earlier_correction():
    site = Site(error_ms=3 * DAY)
    site.set_clocks(0)
    record = site.write()
    site.reboot(30 * DAY)
    assert site.unexplained_ms == 27 * DAY
    site.accept()
    assert site.ages(record) == [27 * DAY + HOUR]


@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.parametrize("error_ms", [YEAR, -YEAR])
@pytest.mark.parametrize("is_restart", [False, True])
def test_a_correction_and_a_later_downtime_are_accepted_separately(nodes, error_ms, is_restart):
    site = Site(nodes, error_ms)
    before = site.write()
    site.set_clocks(0, is_restart=is_restart)
    between = site.write()
    site.reboot(5 * DAY)
    assert site.advice().startswith("the clock has jumped 365d")
    assert "--keep-ages`" in site.advice()
    assert "later jumped 5d ahead" in site.advice()
    site.accept(keep_ages=True)
    assert site.advice().startswith("the clock has jumped 5d ahead")
    assert "down for that long, run `millstream cluster accept-clock`" in site.advice()
    site.accept()
    assert site.ages(before, between) == [5 * DAY + 2 * HOUR, 5 * DAY + HOUR]
    assert not site.unexplained_ms


def test_a_downtime_and_a_later_correction_are_accepted_separately():
    site = Site(3, -YEAR)
    record = site.write()
    site.reboot(5 * DAY, -YEAR)
    site.set_clocks(0)
    site.accept()
    assert "accept-clock`" not in site.advice()
    site.accept(keep_ages=True)
    assert (site.ages(record), site.unexplained_ms) == ([5 * DAY + HOUR], 0)


def test_a_short_downtime_still_counts_after_an_earlier_correction_is_accepted():
    site = Site(3, -YEAR)
    record = site.write()
    site.set_clocks(0)
    site.reboot(HOUR)
    assert "accept-clock`" not in site.advice()
    site.accept(keep_ages=True)
    site.run(HOUR)
    assert (site.ages(record), site.unexplained_ms) == ([3 * HOUR], 0)


@pytest.mark.parametrize("error_ms", [YEAR, -YEAR])
def test_a_wrong_jump_is_accepted_together_with_the_downtime_that_undoes_it(error_ms):
    site = Site(3)
    record = site.write()
    site.set_clocks(error_ms)
    site.reboot(30 * DAY)
    site.accept()
    assert (site.ages(record), site.unexplained_ms) == ([30 * DAY + HOUR], 0)


def test_a_correction_in_small_steps_is_accepted_at_once():
    site = Site(3, -3 * HOUR)
    for hours in (-2, -1, 0):
        site.set_clocks(hours * HOUR)
    site.accept(keep_ages=True)
    assert not site.unexplained_ms


def test_health_offers_to_count_the_pause_of_a_single_machine():
    site = Site()
    site.set_clocks(30 * DAY)
    assert "paused for that long, run `millstream cluster accept-clock`" in site.advice()
    assert "--keep-ages`" in site.advice()
