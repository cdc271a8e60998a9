"""Returns the daily volume of groups of lines."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Unpack

from millstream._client.moments import Time
from millstream._client.options import ClientOptions
from millstream._search.listing import ListingSearch, OnProgress
from millstream._search.request import usage_request
from millstream._search.results import SearchCut, cut_from_proto, policies_from_proto
from millstream.v1 import search_usage_pb2 as pb
from millstream.v1.search_service_pb2 import GetUsageResponse


@dataclass(frozen=True, slots=True)
class UsageGroup:
    """The lines with one value, or all lines. Bytes are those of the lines before compression,
    without keys and headers."""

    #: Empty for the lines without the field.
    value: str
    #: As in ``SearchCount``.
    condition: str
    #: A number for each day since ``LogUsage.first_day_ms``, the oldest first.
    daily_lines: tuple[int, ...]
    daily_bytes: tuple[int, ...]
    #: The averages since the group's first line. None if the period is shorter than a day.
    lines_per_day: float | None
    bytes_per_day: float | None
    #: How much the bytes of the last day exceed the average of the earlier days, such as 0.5 for
    #: 50% more. None if the group has no earlier day that is certainly whole.
    change: float | None
    #: The group began in the last two days, after a whole day without it.
    is_new: bool

    @property
    def lines(self) -> int:
        """The lines of the whole period."""
        return sum(self.daily_lines)

    @property
    def size_bytes(self) -> int:
        """The bytes of the whole period."""
        return sum(self.daily_bytes)


@dataclass(frozen=True, slots=True)
class LogUsage:
    """The result of ``search_usage``. Iterating yields its groups. Without groups, its times and
    figures are zero."""

    #: The groups with the most bytes come first.
    groups: tuple[UsageGroup, ...]
    #: Each line once, also those of omitted groups. Its averages add up those of the groups.
    total: UsageGroup
    #: The start of the time range, or the time of the topics' first line if that is later.
    start_ms: int
    #: The start of the first day, which precedes ``start_ms`` if that day is partial.
    first_day_ms: int
    #: The number of days without a partial one.
    whole_days: int
    #: None if the result has all groups.
    cut: SearchCut | None = None
    #: As in ``SearchProgress``.
    removing_policies: dict[str, str] = field(default_factory=dict, hash=False)

    def __iter__(self) -> Iterator[UsageGroup]:
        """Yield the groups."""
        return iter(self.groups)

    def __len__(self) -> int:
        """Return the number of groups."""
        return len(self.groups)


def search_usage(
    topics: str | Iterable[str],
    query: str = "",
    *,
    by: str = "service",
    top: int = 100,
    since: Time | None = "7d",
    until: Time | None = None,
    on_progress: OnProgress = None,
    allow_partial: bool = False,
    **settings: Unpack[ClientOptions],
) -> LogUsage:
    """Return the lines and bytes per day of the largest groups of lines, with their trends.

    A day is 24 hours, counted back from ``until`` or from now. The other arguments and the errors
    are those of ``search_counts``.

    Args:
        by: The field to group by, named as in a query.
        top: Return only this many groups, at most 10,000.
    """
    request = usage_request(topics, query, by=by, top=top, since=since, until=until)
    listing = ListingSearch(request, allow_partial=allow_partial)
    return _usage_from_proto(listing.run(on_progress, settings))


async def async_search_usage(
    topics: str | Iterable[str],
    query: str = "",
    *,
    by: str = "service",
    top: int = 100,
    since: Time | None = "7d",
    until: Time | None = None,
    on_progress: OnProgress = None,
    allow_partial: bool = False,
    **settings: Unpack[ClientOptions],
) -> LogUsage:
    """Like ``search_usage``, but for asyncio."""
    request = usage_request(topics, query, by=by, top=top, since=since, until=until)
    listing = ListingSearch(request, allow_partial=allow_partial)
    return _usage_from_proto(await listing.run_async(on_progress, settings))


def _usage_from_proto(responses: Sequence[GetUsageResponse]) -> LogUsage:
    summary, progress = responses[-1].summary, responses[-1].progress
    return LogUsage(
        groups=tuple(_group_from_proto(one) for response in responses for one in response.groups),
        total=_group_from_proto(summary.total),
        start_ms=summary.start_ms,
        first_day_ms=summary.first_day_ms,
        whole_days=summary.whole_days,
        cut=cut_from_proto(progress.cut) if progress.HasField("cut") else None,
        removing_policies=policies_from_proto(progress),
    )


def _group_from_proto(group: pb.UsageGroup) -> UsageGroup:
    return UsageGroup(
        value=group.value,
        condition=group.condition,
        daily_lines=tuple(group.daily_lines),
        daily_bytes=tuple(group.daily_bytes),
        lines_per_day=group.lines_per_day if group.HasField("lines_per_day") else None,
        bytes_per_day=group.bytes_per_day if group.HasField("bytes_per_day") else None,
        change=group.change if group.HasField("change") else None,
        is_new=group.is_new,
    )
