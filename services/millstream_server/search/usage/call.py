"""Serves `GetUsage`."""

import asyncio
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing

from millstream.shared.units.formats import format_timestamp
from millstream.v1 import search_service_pb2 as pb
from millstream.v1.search_usage_pb2 import GetUsageRequest, UsageGroup, UsageSummary
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.rpc.account import SEARCH_TIME
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.search.gather.request import time_ms_in
from millstream_server.search.service import Searches
from millstream_server.search.usage.averages import (
    DAY_MS,
    DailyCounts,
    GroupUsage,
    UsagePeriod,
    UsageTotal,
    period_of,
)

_SIZE_STATISTIC = "sum(@bytes)"
# The earliest time that a request can spell as a date.
_YEAR_1_MS = -62_135_596_800_000
# A century. The days of one group must fit into a response.
_DAYS_MAX = 36_600
# The days of all groups in a call. Days without lines count too, so no search limits this work.
_GROUP_DAYS_MAX = 10_000_000
# The days of all groups in a response. They take some milliseconds of the event loop.
_DAYS_PER_RESPONSE = 1000


async def get_usage(
    searches: Searches, request: GetUsageRequest, caller: Caller
) -> AsyncGenerator[pb.GetUsageResponse]:
    """Yield the progress, and then the groups. Raises ServiceError."""
    with searches.admitted() as context:
        clock = context.clock
        survey = _Survey(searches, request, caller, clock.wall_ms())
        async with aclosing(survey.run()) as states:
            async for progress in states:
                yield pb.GetUsageResponse(progress=progress)
        if survey.groups.first_day_ms is None:
            yield pb.GetUsageResponse(progress=survey.progress, summary=UsageSummary())
            return
        period = survey.period()
        total = UsageTotal(survey.totals.whole(period))
        groups: list[UsageGroup] = []
        for value in survey.groups.largest_first():
            started_ms = clock.monotonic_ms()
            group = survey.groups.group(value, period)
            total.add(group)
            groups.append(_message_of(group))
            caller.account.charge(SEARCH_TIME, (clock.monotonic_ms() - started_ms) / 1000)
            if len(groups) * period.day_count >= _DAYS_PER_RESPONSE:
                yield pb.GetUsageResponse(groups=groups, progress=survey.progress)
                groups = []
                await asyncio.sleep(0)
        summary = UsageSummary(
            total=_message_of(total.result()),
            start_ms=period.start_ms,
            first_day_ms=period.first_day_ms,
            whole_days=period.whole_day_count,
        )
        yield pb.GetUsageResponse(groups=groups, progress=survey.progress, summary=summary)


class _Survey:
    """The searches of one call."""

    def __init__(
        self, searches: Searches, request: GetUsageRequest, caller: Caller, now_ms: int
    ) -> None:
        self._searches = searches
        self._request = request
        self._caller = caller
        self._since_ms = time_ms_in("since", request.since, now_ms)
        until_ms = time_ms_in("until", request.until, now_ms)
        self._until_ms = now_ms if until_ms is None else until_ms
        self._first_line_ms: int | None = None
        self.groups = self.totals = DailyCounts()
        #: That of the search for the groups, with the failures of all searches.
        self.progress = pb.SearchProgress()

    async def run(self) -> AsyncGenerator[pb.SearchProgress]:
        """Count the groups and the totals, and find the topics' first line. Raises ServiceError."""
        request = self._request
        by_field = self._count([request.field], request.top)
        async with aclosing(self._searches.run(by_field, self._caller)) as responses:
            async for response in responses:
                self.groups.add(response.counts)
                self.progress = response.progress
                yield self.progress
        if self.groups.first_day_ms is None:
            return
        if self.progress.HasField("cut") or not self.groups.has_each_line_once:
            totals = DailyCounts()
            async with aclosing(self._further(self._count())) as responses:
                async for response in responses:
                    totals.add(response.counts)
                    yield self.progress
            # Otherwise, the partitions have just failed, which the progress reports.
            if totals.first_day_ms is not None:
                self.totals = totals
        # A line in the day before the time range shows that the whole range counts.
        first_line = pb.SearchRequest(topics=request.topics, since=self._since(DAY_MS), limit=1)
        async with aclosing(self._further(first_line)) as responses:
            async for response in responses:
                for hit in response.hits:
                    self._first_line_ms = hit.record.timestamp_ms
                yield self.progress

    def period(self) -> UsagePeriod:
        """Return the period. Raises ServiceError if it would have too many daily figures."""
        days_ms = (self.groups.first_day_ms, self.totals.first_day_ms)
        first_day_ms = min(day_ms for day_ms in days_ms if day_ms is not None)
        period = period_of(self._since_ms, self._until_ms, self._first_line_ms, first_day_ms)
        if period.day_count > _DAYS_MAX:
            raise ServiceError(
                Reason.INVALID_REQUEST,
                f"the lines span {period.day_count:,} days until the end of the time range, but "
                f"usage covers at most {_DAYS_MAX:,}: use a shorter time range",
            )
        group_count = self.groups.group_count
        if group_count * period.day_count > _GROUP_DAYS_MAX:
            raise ServiceError(
                Reason.REQUEST_TOO_LARGE,
                f"{group_count:,} groups with {period.day_count:,} days each exceed the limit of "
                f"{_GROUP_DAYS_MAX:,} daily figures: request fewer groups or a shorter time range",
            )
        return period

    def _since(self, earlier_ms: int = 0) -> str:
        if self._since_ms is None:
            return ""
        return format_timestamp(max(_YEAR_1_MS, self._since_ms - earlier_ms))

    def _count(self, fields: Sequence[str] = (), top: int = 0) -> pb.SearchRequest:
        return pb.SearchRequest(
            topics=self._request.topics,
            query=self._request.query,
            since=self._since(),
            until=format_timestamp(self._until_ms),
            count=pb.SearchCounting(
                fields=fields,
                interval_ms=DAY_MS,
                origin_ms=self._until_ms,
                statistics=[_SIZE_STATISTIC],
                top=top,
                top_by=_SIZE_STATISTIC,
            ),
        )

    async def _further(self, search: pb.SearchRequest) -> AsyncGenerator[pb.SearchResponse]:
        """Run another search, and add the partitions that fail only now to the progress."""
        failures = self.progress.failures
        known = {(failure.topic, failure.partition) for failure in failures}
        latest = pb.SearchProgress()
        async with aclosing(self._searches.run(search, self._caller)) as responses:
            async for response in responses:
                latest = response.progress
                yield response
        failures.extend(one for one in latest.failures if (one.topic, one.partition) not in known)


def _message_of(group: GroupUsage) -> UsageGroup:
    return UsageGroup(
        value=group.value,
        condition=group.condition,
        daily_lines=group.daily_lines,
        daily_bytes=group.daily_bytes,
        lines_per_day=group.lines_per_day,
        bytes_per_day=group.bytes_per_day,
        change=group.change,
        is_new=group.is_new,
    )
