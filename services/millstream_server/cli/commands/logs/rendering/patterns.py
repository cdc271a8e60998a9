"""Shows patterns as text, or as JSON objects."""

import shlex
from collections.abc import Iterator
from dataclasses import asdict

from millstream import LogPattern, PatternList, Problem
from millstream.shared.search.local_buckets import local
from millstream.shared.wording import counted
from millstream_server.cli.commands.logs.rendering.levels import level_style, short_level
from millstream_server.cli.commands.logs.rendering.local_time import describe_time
from millstream_server.cli.commands.logs.rendering.sparkline import sparkline
from millstream_server.cli.commands.logs.rendering.terminal_text import (
    BOLD,
    CYAN,
    DIM,
    PLAIN,
    YELLOW,
    Fragment,
    clipped,
    words,
    wrapped,
)
from millstream_server.runtime.text.control_characters import visible

_TREND_WIDTH_MAX = 25
_EXAMPLE_WIDTH_MIN = 20


def pattern_object(pattern: LogPattern, found: PatternList) -> dict[str, object]:
    """Return a pattern as a JSON object."""
    out: dict[str, object] = {
        "template": pattern.template,
        "level": pattern.level,
        "isException": pattern.is_exception,
        "count": pattern.count,
    }
    for name, time_ms in (("first", pattern.first_ms), ("last", pattern.last_ms)):
        moment = local(time_ms)
        out |= {name: moment and moment.isoformat(timespec="milliseconds"), f"{name}Ms": time_ms}
    if pattern.change:
        out |= {"change": pattern.change, "recentCount": pattern.recent_count, "rise": pattern.rise}
    if problem := pattern.problem:
        out |= {
            "exceptionType": problem.exception_type,
            "place": problem.place,
            "occurrences": problem.occurrences,
            "versions": problem.versions,
            "hasMoreVersions": problem.has_more_versions,
            "services": problem.services,
            "hasMoreServices": problem.has_more_services,
            "traceId": problem.trace_id,
            "consequences": list(map(asdict, problem.consequences)),
        }
    cut = {"omittedPatterns": found.omitted_patterns, "ungroupedLines": found.ungrouped_lines}
    if problem:
        cut["unlinkedLines"] = found.unlinked_lines
    if any(cut.values()):
        out["cut"] = cut
    return out | {
        "example": asdict(pattern.example),
        "query": pattern.query,
        "trend": pattern.trend,
        "trendStartMs": found.trend_start_ms,
        "trendIntervalMs": found.trend_interval_ms,
    }


def pattern_rows(
    found: PatternList, width: int, now_ms: int, *, is_wide: bool
) -> Iterator[list[Fragment]]:
    """Yield a paragraph for each of at least one pattern, and a summary."""
    indent = max(len("example"), *(len(f"{_frequency(pattern):,}") for pattern in found)) + 2

    def label(text: str, style: str = DIM) -> Fragment:
        return Fragment(f"{text}  ".rjust(indent), style)

    for pattern in found:
        yield from wrapped(
            [label(f"{_frequency(pattern):,}", BOLD)], words(_title(pattern)), indent, width
        )
        times = f"first {_time(pattern.first_ms, now_ms)}, last {_time(pattern.last_ms, now_ms)}"
        trend = [
            label("trend"),
            Fragment(
                sparkline(pattern.trend, _TREND_WIDTH_MAX), level_style(pattern.level or "") or CYAN
            ),
        ]
        yield from wrapped(trend, [[Fragment("  "), Fragment(times)]], indent, width)
        line = pattern.example
        example = visible(f"[{line.service}] {line.text}" if line.service else line.text)
        if not (is_wide or pattern.is_exception):  # An exception ends with its reason.
            example = clipped(example, max(_EXAMPLE_WIDTH_MIN, width - indent))
        yield from wrapped([label("example")], words([Fragment(example)]), indent, width)
        for name, text in _details(pattern.problem) if pattern.problem else ():
            yield from wrapped([label(name)], words([Fragment(visible(text))]), indent, width)
        # The terminal wraps a long query, so that it can be copied in one piece.
        yield [label("query"), Fragment(visible(shlex.quote(pattern.query)), DIM)]
        yield []
    summary = f"{counted(len(found), 'pattern')} in {counted(found.total_lines, 'line')}."
    trends = f"Trends begin at {describe_time(found.trend_start_ms)}."
    if not found.patterns[0].problem:
        yield [Fragment(f"{summary} {trends}", DIM)]
        return
    summary = f"{counted(len(found), 'problem')} in {counted(found.total_lines, 'error line')}."
    yield [Fragment(f"{summary} Each trace counts once.", DIM)]
    yield [Fragment(trends, DIM)]


def _frequency(pattern: LogPattern) -> int:
    return pattern.problem.occurrences if pattern.problem else pattern.count


def _details(problem: Problem) -> Iterator[tuple[str, str]]:
    """Yield the label and the text of each row that only a problem has."""
    if problem.trace_id:
        yield "trace", problem.trace_id
    if len(problem.services) > 1:  # The example shows a single one.
        yield "service", ", ".join(problem.services) + " and more" * problem.has_more_services
    if problem.versions:
        yield "version", ", ".join(problem.versions) + " and more" * problem.has_more_versions
    for index, each in enumerate(problem.consequences):
        yield "" if index else "effects", f"{each.template} ({counted(each.count, 'line')})"


def _title(pattern: LogPattern) -> Iterator[Fragment]:
    if pattern.change:
        yield Fragment(f"RISING {pattern.rise:,.0f}x " if pattern.rise else "NEW ", YELLOW)
    if pattern.level:
        yield Fragment(f"{short_level(pattern.level)} ", level_style(pattern.level) or PLAIN)
    yield Fragment(visible(pattern.template), BOLD)


def _time(time_ms: int, now_ms: int) -> str:
    """Return a local time, without the parts of its date that it shares with the present."""
    moment, now = local(time_ms), local(now_ms)
    if moment is None or now is None:
        return str(time_ms)
    if moment.date() == now.date():
        return f"{moment:%H:%M:%S}"
    return f"{moment:%b %d %H:%M}" if moment.year == now.year else f"{moment:%Y-%m-%d %H:%M}"
