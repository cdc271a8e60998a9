"""The histograms of a broker, which sort their observations into buckets later."""

import sys
from concurrent.futures import ThreadPoolExecutor

from millstream_server.broker.resources.counters import BUCKETS_S, BrokerCounters, Histogram


def test_a_bucket_includes_its_upper_bound_and_the_last_one_has_none() -> None:
    histogram = Histogram()
    values = (60.0, 0.001, 0.0, 0.0011, 10.0, 0.0005)
    for value in values:
        histogram.observe(value)
    counts, sum_s = histogram.totals()
    assert counts == [2, 1, 1, *[0] * (len(BUCKETS_S) - 4), 1, 1]
    assert sum_s == sum(sorted(values))


def test_totals_count_each_observation_once_and_are_a_copy() -> None:
    histogram = Histogram()
    assert histogram.totals() == ([0] * (len(BUCKETS_S) + 1), 0.0)
    histogram.observe(20.0)
    earlier = histogram.totals()
    assert histogram.totals() == earlier
    histogram.observe(30.0)
    counts, sum_s = histogram.totals()
    assert (earlier[0][-1], counts[-1], sum_s) == (1, 2, 50.0)


def test_no_observation_is_lost_while_other_threads_read_the_totals() -> None:
    histogram = Histogram()
    with ThreadPoolExecutor(2) as scrapers:
        for number in range(100_000):
            histogram.observe(1.0)
            if number % 500 == 0:
                scrapers.submit(histogram.totals)
    counts, sum_s = histogram.totals()
    assert sum(counts) == sum_s == 100_000


def test_sorting_releases_the_memory_of_every_histogram() -> None:
    counters = BrokerCounters()
    histograms = (*counters.durations.values(), *counters.stages.values(), counters.flushes)
    for histogram in histograms:
        for _ in range(1_000):
            histogram.observe(0.1)
    counters.sort_observations()
    assert all(sys.getsizeof(histogram._new) < 1_000 for histogram in histograms)
