"""The caches of a process share one limit."""

from millstream_server.runtime.system.cache_budget import CacheBudget, LruCache


def loaded(cache, keys, size_bytes=10):
    """Get each key, and return those that were not cached."""
    missing = []
    for key in keys:
        cache.get(key, lambda key=key: (missing.append(key), size_bytes))
    return missing


def test_a_cache_may_use_the_whole_budget_and_evicts_the_least_recently_used_value():
    budget = CacheBudget(30)
    cache, _unused = LruCache(1, budget), LruCache(9, budget)
    assert loaded(cache, "abcadacb") == [*"abcdb"]


def test_full_caches_divide_the_budget_by_their_weights():
    budget = CacheBudget(400)
    summaries, columns = LruCache(1, budget), LruCache(3, budget)
    loaded(summaries, range(1000))
    loaded(columns, range(1000))
    assert (summaries.size_bytes, columns.size_bytes) == (100, 300)


def test_a_value_above_the_budget_is_returned_and_spares_other_caches():
    budget = CacheBudget(100)
    summaries, columns = LruCache(1, budget), LruCache(1, budget)
    loaded(summaries, "ab")
    assert columns.get("huge", lambda: ("value", 101)) == "value"
    assert (loaded(summaries, "ab"), budget.size_bytes) == ([], 20)


def test_a_discarded_cache_no_longer_counts():
    budget = CacheBudget(100)
    loaded(LruCache(1, budget), "abc")
    assert budget.size_bytes == 0
