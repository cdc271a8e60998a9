"""Joins the searches of a count in a time zone, on a day of 25 hours."""

import pytest

from millstream import RequestTooLargeError, SearchCount, SearchCut, SearchFailure, SearchProgress
from millstream._search.count_plan import plan_count
from millstream._search.request import counts_request

DAY_MS = 86_400_000
# 26 October 2025, 01:00 in Berlin's summer time, where a winter day would begin.
BUCKET_MS = 1_761_433_200_000
CUT = SearchCut(1, None, True, None, "cut")


def after_the_first_search(progress, series="", cut=None):
    """Return a plan and its remaining searches. The first one has found lines in summer."""
    unset = {"origin": None, "until": None}
    request = counts_request("logs", "", by="a", every=DAY_MS, since=None, **unset)
    now_ms = BUCKET_MS + 9 * DAY_MS
    plan = plan_count(
        request, time_zone="Europe/Berlin", now_ms=now_ms, allow_partial=True, **unset
    )
    searches = plan.searches()
    first = next(searches)
    first.counts += [
        SearchCount(("Shop",), BUCKET_MS - DAY_MS, 3, series=series),
        SearchCount(("Shop",), BUCKET_MS, 5, series=series),
    ]
    first.counts.cut = cut
    plan.joined(progress)
    return plan, searches


@pytest.mark.parametrize("cut", [None, CUT])
def test_the_spellings_of_one_series_are_joined(cut):
    plan, searches = after_the_first_search(SearchProgress(), "5e", cut)
    next(searches).counts.append(SearchCount(("shop",), BUCKET_MS - 3_600_000, 3, series="5e"))
    assert list(searches) == []
    assert plan.counts == [SearchCount(("Shop",), BUCKET_MS - 3_600_000, 8)]


def test_the_progress_has_the_first_hints_and_the_failures_of_all_searches():
    failures = tuple(SearchFailure("logs", number, "UNAVAILABLE", "") for number in (0, 1))
    plan, searches = after_the_first_search(SearchProgress(failures=failures[:1], hints=("all",)))
    next(searches)
    progress = plan.joined(SearchProgress(failures=failures[1:], hints=("a part",)))
    assert (progress.failures, progress.hints) == (failures, ("all",))


def test_a_later_search_that_omits_groups_fails_the_count():
    _, searches = after_the_first_search(SearchProgress())
    next(searches).counts.cut = CUT
    with pytest.raises(RequestTooLargeError, match="too many groups to align the buckets"):
        next(searches)
