"""Rates and their history, derived from a broker's counters."""

import pytest

from millstream_server.broker.monitoring.traffic import TrafficHistory, until_next_sample_ms
from millstream_server.broker.resources.counters import BrokerCounters


@pytest.fixture
def counters():
    return BrokerCounters()


@pytest.fixture
def history(counters):
    return TrafficHistory(counters.topics, now_ms=0)


def test_a_rate_includes_the_newest_traffic_and_forgets_it_after_half_a_minute(counters, history):
    topic = counters.topic("a")
    topic.records_in += 100
    assert history.recent(2_000).of_topic(topic).records_in_per_s == 50
    for now_ms in range(5_000, 30_001, 5_000):
        history.sample(now_ms, now_ms)
    assert history.recent(30_000).of_topic(topic).records_in_per_s == pytest.approx(100 / 30)
    history.sample(35_000, 35_000)
    assert history.recent(35_000).of_topic(topic).records_in_per_s == 0


def test_a_recreated_topic_starts_without_traffic_and_the_broker_keeps_its_total(counters, history):
    counters.topic("a").bytes_in += 500
    history.sample(5_000, 5_000)
    del counters.topics["a"]
    recreated, recent = counters.topic("a"), history.recent(5_000)
    assert (recent.of_topic(recreated).bytes_in_per_s, recent.total().bytes_in_per_s) == (0, 100)


def test_commits_are_not_traffic_of_the_broker(counters, history):
    counters.topic("__consumer_offsets").bytes_in += 500
    assert history.recent(5_000).total().bytes_in_per_s == 0


def test_the_history_covers_thirty_minutes_in_aligned_steps(history):
    for now_ms in range(5_000, 2_000_001, 5_000):
        history.sample(now_ms, now_ms + 17)
    assert [one.timestamp_ms for one in history.samples] == list(range(205_000, 2_000_001, 5_000))


def test_the_history_stays_in_order_when_the_clock_is_set_back(history):
    for now_ms, wall_ms in enumerate((5_000, 10_000, 15_000, 10_000)):
        history.sample(now_ms, wall_ms)
    assert [one.timestamp_ms for one in history.samples] == [5_000, 10_000]


def test_a_timer_that_fires_early_or_late_aims_at_the_same_next_sample():
    assert {wall_ms + until_next_sample_ms(wall_ms) for wall_ms in (4_998, 5_300)} == {10_000}
