"""Decides which searches a count needs, and joins their results. This module does no I/O.

Brokers count in buckets of a fixed length. On the other side of a change to or from daylight saving
time, those buckets begin an hour early or late. With a time zone, each such period that has hits is
therefore counted again, with an origin that suits it.
"""

from collections.abc import Generator, Iterator, Sequence
from dataclasses import replace
from datetime import datetime, tzinfo
from itertools import groupby
from typing import NamedTuple

from millstream._client.moments import Time, epoch_ms, time_text
from millstream._errors import InvalidRequestError, RequestTooLargeError
from millstream._search.results import SearchCount, SearchCounts, SearchProgress
from millstream._search.state import SearchState
from millstream.shared.search.local_buckets import LocalTimeBuckets, local, zone_of
from millstream.v1 import search_service_pb2 as pb

#: A group from the brokers, after the start of its time range, which lies within one local bucket.
_Step = tuple[int, SearchCount]


class _Period(NamedTuple):
    """A time range, and a time at which one of the brokers' buckets begins. None: no buckets."""

    since_ms: int | None
    until_ms: int | None
    origin_ms: int | None


class CountPlan:
    """A count that takes a single search."""

    def __init__(self, request: pb.SearchRequest, *, allow_partial: bool) -> None:
        self._request = request
        self._allow_partial = allow_partial
        #: The result, once ``searches`` is exhausted.
        self.counts = SearchCounts()

    def searches(self) -> Iterator[SearchState]:
        """Yield the searches. The caller completes each before it asks for the next."""
        state = SearchState(self._request, allow_partial=self._allow_partial)
        yield state
        self.counts = state.counts

    def joined(self, progress: SearchProgress) -> SearchProgress:
        """Take each progress of the current search, and return that of the whole count."""
        return progress


class _LocalCountPlan(CountPlan):
    """A count in local buckets. Only the first search covers the whole time range, so it selects
    the top values, and only its hints apply to the result."""

    def __init__(
        self, request: pb.SearchRequest, zone: tzinfo | None, last_ms: int, *, allow_partial: bool
    ) -> None:
        super().__init__(request, allow_partial=allow_partial)
        self._zone = zone
        self._last_ms = last_ms
        self._progress = SearchProgress()
        # The progress at the end of the previous search.
        self._earlier: SearchProgress | None = None
        self._first = SearchCounts()

    def searches(self) -> Iterator[SearchState]:
        count = self._request.count
        count.name_series = True
        count.origin_ms = self._buckets(None, self._last_ms).origin_ms
        yield from super().searches()
        self._first = self.counts
        # The broker has resolved times such as "yesterday".
        since_ms, until_ms = self._progress.since_ms, self._progress.until_ms
        last_ms = self._last_ms if until_ms is None else min(self._last_ms, until_ms - 1)
        buckets = self._buckets(since_ms, last_ms)
        steps = yield from self._aligned(_Period(since_ms, until_ms, count.origin_ms), buckets)
        if count.statistics:
            steps = yield from self._in_whole_buckets(steps, buckets, until_ms)
        self.counts = _added_up(steps, buckets)
        self.counts.cut = self._first.cut
        self.counts.removing_policies = self._first.removing_policies

    def joined(self, progress: SearchProgress) -> SearchProgress:
        if (earlier := self._earlier) is not None:
            failures = (*earlier.failures, *progress.failures)
            progress = replace(
                earlier,
                partitions_done=progress.partitions_done,
                bytes_searched=earlier.bytes_searched + progress.bytes_searched,
                bytes_remaining=progress.bytes_remaining,
                failures=tuple({(one.topic, one.partition): one for one in failures}.values()),
            )
        self._progress = progress
        return progress

    def _buckets(self, since_ms: int | None, last_ms: int) -> LocalTimeBuckets:
        interval_ms = self._request.count.interval_ms
        return LocalTimeBuckets.covering(interval_ms, since_ms, last_ms, self._zone)

    def _aligned(
        self, whole: _Period, buckets: LocalTimeBuckets
    ) -> Generator[SearchState, None, list[_Step]]:
        """Count each stretch again whose groups reach into two local buckets."""
        steps: list[_Step] = []
        counted: list[tuple[_Period, Sequence[SearchCount]]] = [(whole, self._first)]
        while counted:
            period, groups = counted.pop()
            parts = [(_times_ms(group, period, buckets), group) for group in groups]
            for is_aligned, neighbors in groupby(parts, lambda part: _is_aligned(part[0], buckets)):
                stretch = list(neighbors)
                if not is_aligned:
                    start_ms, end_ms = stretch[0][0].start, stretch[-1][0].stop
                    origin_ms = buckets.start_of(buckets.number_of(start_ms) + 1)
                    again = _Period(start_ms, end_ms, origin_ms)
                    # No origin helps where the clock was set back across the start of a bucket.
                    if again != period:
                        counted.append((again, (yield from self._count(again))))
                        continue
                steps += ((times_ms.start, group) for times_ms, group in stretch)
        return steps

    def _in_whole_buckets(
        self, steps: list[_Step], buckets: LocalTimeBuckets, until_ms: int | None
    ) -> Generator[SearchState, None, list[_Step]]:
        """Count each divided bucket again, such as a day of 25 hours, because statistics cannot be
        added up."""
        whole: list[_Step] = []
        ordered = sorted(steps, key=lambda step: step[0])
        for number, members in groupby(ordered, lambda step: buckets.number_of(step[0])):
            parts = list(members)
            if (start_ms := parts[0][0]) == parts[-1][0]:
                whole += parts
                continue
            end_ms = buckets.start_of(number + 1)
            end_ms = end_ms if until_ms is None else min(end_ms, until_ms)
            groups = yield from self._count(_Period(start_ms, end_ms, None))
            whole += ((start_ms, group) for group in groups)
        return whole

    def _count(self, period: _Period) -> Generator[SearchState, None, list[SearchCount]]:
        """Count a part of the time range again. Raises RequestTooLargeError."""
        request = pb.SearchRequest()
        request.CopyFrom(self._request)
        request.since = time_text("since", period.since_ms)
        request.until = time_text("until", period.until_ms)
        count = request.count
        count.top, count.allow_cut, count.origin_ms = 0, True, period.origin_ms or 0
        if period.origin_ms is None:
            count.interval_ms = 0
        self._earlier = self._progress
        state = SearchState(request, allow_partial=self._allow_partial, logs_warnings=False)
        yield state
        groups, is_cut = state.counts, self._first.cut is not None
        top = {group.series for group in self._first} if is_cut else set()
        if groups.cut and not (is_cut and top <= {group.series for group in groups}):
            raise RequestTooLargeError(
                "there are too many groups to align the buckets with a change of the local clock; "
                "count in the time zone UTC, or use a shorter time range",
                details={"argument": "time_zone"},
            )
        return [group for group in groups if not is_cut or group.series in top]


def plan_count(
    request: pb.SearchRequest,
    *,
    time_zone: str | tzinfo | None,
    origin: Time | None,
    until: Time | None,
    now_ms: int,
    allow_partial: bool,
) -> CountPlan:
    """Return the plan for a request with these arguments. Raises InvalidRequestError."""
    if time_zone is None:
        return CountPlan(request, allow_partial=allow_partial)
    if not request.count.interval_ms:
        raise InvalidRequestError("time_zone requires every")
    if origin is not None:
        raise InvalidRequestError("time_zone cannot be combined with origin")
    until_ms = epoch_ms("until", until) if isinstance(until, datetime) else until
    last_ms = min(now_ms, until_ms - 1) if isinstance(until_ms, int) else now_ms
    return _LocalCountPlan(request, zone_of(time_zone), last_ms, allow_partial=allow_partial)


def _added_up(steps: list[_Step], buckets: LocalTimeBuckets) -> SearchCounts:
    """Return a group for each series in each local bucket, sorted as the brokers sort them."""
    spellings: dict[str, SearchCount] = {}
    groups: dict[tuple[int, str], SearchCount] = {}
    totals: dict[int, dict[int, int]] = {}
    for start_ms, group in steps:
        number, series = buckets.number_of(start_ms), group.series
        totals.setdefault(number, {})[start_ms] = group.bucket_total or 0
        if known := groups.get((number, series)):
            groups[number, series] = replace(known, count=known.count + group.count)
        else:
            first = spellings.setdefault(series, group)
            groups[number, series] = replace(
                group,
                values=first.values,
                nullable_values=first.nullable_values,
                condition=first.condition,
            )
    starts_ms = {number: buckets.start_of(number) for number in totals}
    counts = SearchCounts(
        replace(
            group,
            bucket_start_ms=starts_ms[number],
            bucket_total=sum(totals[number].values()) or None,
        )
        for (number, _), group in groups.items()
    )
    # Groups with statistics come from one search for each bucket, and keep its ranking.
    counts.sort(
        key=lambda one: (one.bucket_start_ms, () if one.stats else (-one.count, one.values))
    )
    return counts


def _times_ms(group: SearchCount, period: _Period, buckets: LocalTimeBuckets) -> range:
    assert group.bucket_start_ms is not None
    start_ms, end_ms = group.bucket_start_ms, group.bucket_start_ms + buckets.interval_ms
    return range(
        start_ms if period.since_ms is None else max(start_ms, period.since_ms),
        end_ms if period.until_ms is None else min(end_ms, period.until_ms),
    )


def _is_aligned(times_ms: range, buckets: LocalTimeBuckets) -> bool:
    """True if the times lie within one local bucket, or have no local time."""
    if buckets.number_of(times_ms.start) == buckets.number_of(times_ms.stop - 1):
        return True
    return local(times_ms.start, buckets.zone) is None or local(times_ms.stop, buckets.zone) is None
