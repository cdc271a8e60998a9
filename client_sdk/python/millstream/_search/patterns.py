"""Groups the lines that match a query into patterns."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Literal, Unpack

from millstream._client.moments import Time
from millstream._client.options import ClientOptions
from millstream._search.listing import ListingSearch, OnProgress
from millstream._search.request import patterns_request
from millstream._search.results import policies_from_proto
from millstream.shared.search.extractions import Extractions, extracting_query
from millstream.v1 import search_patterns_pb2 as pb
from millstream.v1.search_service_pb2 import ListPatternsResponse

_CHANGES: dict[int, Literal["new", "rising"]] = {
    pb.PATTERN_CHANGE_NEW: "new",
    pb.PATTERN_CHANGE_RISING: "rising",
}


@dataclass(frozen=True, slots=True)
class PatternExample:
    """The latest line of a pattern."""

    topic: str
    partition: int
    offset: int
    #: The message, followed by the type and message of an exception. At most 300 characters.
    text: str
    service: str | None


@dataclass(frozen=True, slots=True)
class ProblemConsequence:
    """The lines of one pattern that a problem explains, such as access lines with status 500."""

    template: str
    level: str
    #: The number of lines in the traces of the problem.
    count: int
    #: Finds all lines of the pattern, also in other traces.
    query: str


@dataclass(frozen=True, slots=True)
class Problem:
    """The details of a pattern of errors."""

    #: Such as ``KeyError`` and ``charge (payments.py)``. None without an exception.
    exception_type: str | None
    place: str | None
    #: The number of distinct trace IDs, plus the number of lines without one.
    occurrences: int
    #: Up to 10 versions of the service, the most recently seen first.
    versions: tuple[str, ...]
    has_more_versions: bool
    #: Up to 50 services, the most recently seen first.
    services: tuple[str, ...]
    has_more_services: bool
    #: The trace ID of the pattern's example, which is its latest line that has one.
    trace_id: str | None
    #: The other errors that it explains in the same traces, the most frequent first.
    consequences: tuple[ProblemConsequence, ...]


@dataclass(frozen=True, slots=True)
class LogPattern:
    """Lines of one level with the same template, or with the same exception type and innermost
    frame. Times are in milliseconds since the Unix epoch."""

    #: Such as ``Checkout of order <*> failed`` or ``TimeoutError @ charge (payments.py)``.
    template: str
    level: str | None
    is_exception: bool
    count: int
    first_ms: int
    last_ms: int
    #: The number of lines in each of the time buckets that ``PatternList`` describes.
    trend: tuple[int, ...]
    example: PatternExample
    #: Finds exactly these lines, in the same topics and time range.
    query: str
    #: The part that ``query`` adds to the original query.
    condition: str
    #: None without ``new_since``, and for an unchanged pattern.
    change: Literal["new", "rising"] | None
    #: The number of lines from ``new_since`` on.
    recent_count: int
    #: For a rising pattern, its recent rate divided by its earlier rate.
    rise: float | None
    #: Set with ``problems``. The figures above then leave out the lines that are consequences of
    #: another problem, although ``query`` finds them.
    problem: Problem | None = None


@dataclass(frozen=True, slots=True)
class PatternList:
    """The result of ``search_patterns``. Iterating yields its patterns."""

    #: Sorted by descending count. With ``new_since``, errors come first, and new before rising.
    patterns: tuple[LogPattern, ...]
    #: The number of matching lines.
    total_lines: int
    #: The start of the first bucket of each trend, and the length of a bucket.
    trend_start_ms: int
    trend_interval_ms: int
    #: The number of patterns beyond the limit.
    omitted_patterns: int
    #: The lines that are in no pattern for lack of memory. Unless zero, counts may be too low.
    ungrouped_lines: int
    #: As in ``SearchProgress``.
    removing_policies: dict[str, str] = field(default_factory=dict, hash=False)
    #: With ``problems``, the errors whose trace IDs could not be compared. Each is one occurrence.
    unlinked_lines: int = 0

    def __iter__(self) -> Iterator[LogPattern]:
        """Yield the patterns."""
        return iter(self.patterns)

    def __len__(self) -> int:
        """Return the number of patterns."""
        return len(self.patterns)


def search_patterns(
    topics: str | Iterable[str],
    query: str = "",
    *,
    since: Time | None = None,
    until: Time | None = None,
    extract: Extractions = (),
    extract_regex: Extractions = (),
    new_since: Time | None = None,
    include_unchanged: bool = False,
    problems: bool = False,
    limit: int = 1000,
    on_progress: OnProgress = None,
    allow_partial: bool = False,
    **settings: Unpack[ClientOptions],
) -> PatternList:
    """Group the messages that match a query by their template, and exceptions by their origin.

    A result that was cut logs a warning. The other arguments and the errors are those of
    ``search_counts``.

    Args:
        new_since: Return only the patterns that first appeared or rose sharply from this time on,
            compared with the earlier part of the time range.
        include_unchanged: With ``new_since``, return the other patterns too.
        problems: List only errors, by descending occurrences, and set ``LogPattern.problem``. The
            lines and spans with one exception are one problem, and the other errors of their
            traces are its consequences.
        limit: The maximum number of patterns, up to 10,000. If there are more, up to half of the
            result is the errors that began last, and the rest is the most frequent patterns.
    """
    query = extracting_query(query, extract, extract_regex)
    request = patterns_request(
        topics,
        query,
        since=since,
        until=until,
        new_since=new_since,
        include_unchanged=include_unchanged,
        problems=problems,
        limit=limit,
    )
    listing = ListingSearch(request, allow_partial=allow_partial)
    return _list_from_proto(listing.run(on_progress, settings))


async def async_search_patterns(
    topics: str | Iterable[str],
    query: str = "",
    *,
    since: Time | None = None,
    until: Time | None = None,
    extract: Extractions = (),
    extract_regex: Extractions = (),
    new_since: Time | None = None,
    include_unchanged: bool = False,
    problems: bool = False,
    limit: int = 1000,
    on_progress: OnProgress = None,
    allow_partial: bool = False,
    **settings: Unpack[ClientOptions],
) -> PatternList:
    """Like ``search_patterns``, but for asyncio."""
    query = extracting_query(query, extract, extract_regex)
    request = patterns_request(
        topics,
        query,
        since=since,
        until=until,
        new_since=new_since,
        include_unchanged=include_unchanged,
        problems=problems,
        limit=limit,
    )
    listing = ListingSearch(request, allow_partial=allow_partial)
    return _list_from_proto(await listing.run_async(on_progress, settings))


def _list_from_proto(responses: Sequence[ListPatternsResponse]) -> PatternList:
    summary = responses[-1].summary
    return PatternList(
        patterns=tuple(_from_proto(found) for response in responses for found in response.patterns),
        total_lines=summary.lines,
        trend_start_ms=summary.trend_start_ms,
        trend_interval_ms=summary.trend_interval_ms,
        omitted_patterns=summary.omitted_patterns,
        ungrouped_lines=summary.ungrouped_lines,
        removing_policies=policies_from_proto(responses[-1].progress),
        unlinked_lines=summary.unlinked_lines,
    )


def _from_proto(pattern: pb.LogPattern) -> LogPattern:
    line = pattern.example
    return LogPattern(
        template=pattern.template,
        level=pattern.level or None,
        is_exception=pattern.is_exception,
        count=pattern.count,
        first_ms=pattern.first_ms,
        last_ms=pattern.last_ms,
        trend=tuple(pattern.trend),
        example=PatternExample(
            line.topic, line.partition, line.offset, line.text, line.service or None
        ),
        query=pattern.query,
        condition=pattern.condition,
        change=_CHANGES.get(pattern.change),
        recent_count=pattern.recent_count,
        rise=pattern.rise or None,
        problem=_problem_from_proto(pattern) if pattern.HasField("problem") else None,
    )


def _problem_from_proto(pattern: pb.LogPattern) -> Problem:
    problem = pattern.problem
    return Problem(
        exception_type=problem.exception_type or None,
        place=problem.place or None,
        occurrences=problem.occurrences,
        versions=tuple(problem.versions),
        has_more_versions=problem.has_more_versions,
        services=tuple(problem.services),
        has_more_services=problem.has_more_services,
        trace_id=pattern.example.trace_id or None,
        consequences=tuple(
            ProblemConsequence(each.template, each.level, each.count, each.query)
            for each in problem.consequences
        ),
    )
