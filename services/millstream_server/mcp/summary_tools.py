"""The tools that list topics, services and fields, and ``count`` and ``patterns``."""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import Any

from millstream import (
    AsyncAdmin,
    FieldSummary,
    LogPattern,
    SearchCount,
    SearchCounts,
    async_search_counts,
    async_search_fields,
    async_search_patterns,
)
from millstream.shared.search.local_buckets import local, zone_of
from millstream.shared.search.statistics import statistic_names
from millstream.shared.units.formats import format_timestamp
from millstream.shared.wording import counted
from millstream_server.cli.commands.alerts.options import split
from millstream_server.cli.invocation.durations import duration_ms
from millstream_server.logs.formats.level_names import LEVELS
from millstream_server.mcp.arguments import (
    CountArguments,
    ListArguments,
    PatternArguments,
    TopicArguments,
)
from millstream_server.mcp.call import ToolCall
from millstream_server.mcp.line_rows import reference
from millstream_server.mcp.marking import ELLIPSIS, shortened
from millstream_server.mcp.report import Report
from millstream_server.runtime.text.json_numbers import json_number

_LEVEL_NAMES = [spellings[0] for spellings in LEVELS]
_ERROR_LEVELS = _LEVEL_NAMES[_LEVEL_NAMES.index("error") :]
_TOPICS_PER_SERVICE_MAX = 5
_VALUES_PER_FIELD = 3
_VALUE_BYTES_MAX = 60
_TEXT_BYTES_MAX = 300
_CONSEQUENCES_MAX = 5
_QUERY_BYTES_MAX = 2_000
_BUCKET_ROWS_MAX = 100
_TOPIC_ROWS_MAX = 200
# From this size on, a double may lack some of the shown digits, so a text has them all.
_LONG_DECIMAL_MIN = 10**12
_DECIMALS = 3


async def list_topics(call: ToolCall, arguments: TopicArguments) -> Report:
    """Return the names of the topics. It reads no records, so it also finds idle topics."""
    async with asyncio.timeout_at(call.deadline), AsyncAdmin(**call.settings) as admin:
        topics = await admin.list_topics()
    note = (
        f"This login can see {counted(len(topics), 'topic')}. Pass a name as `topics`, with "
        '`since`="all" for older records. list_fields shows the fields of its events.'
    )
    report = Report([note], noun="topics", narrowing_advice="")
    report.show_page([{"topic": topic.name} for topic in topics], arguments.skip, _TOPIC_ROWS_MAX)
    return report


async def list_services(call: ToolCall, arguments: ListArguments) -> Report:
    """Return each service's lines and errors. Services with many errors come first."""
    groups = await call.summarize(
        async_search_counts, arguments, by=("service", "@topic", "level"), allow_cut=True
    )
    report = call.report(has_hits=bool(groups))
    if groups.cut:
        report.notes.append(
            "CUT: there are too many services to count, so some are missing and counts may be too "
            "low. Narrow the query or the topics."
        )
    rows = _service_rows(groups)
    report.notes.append(f"{counted(len(rows), 'service')}, in the topics that this login may read.")
    report.noun, report.shortened_advice = "services", "count by @topic lists all topics"
    report.show_page(rows, arguments.skip, arguments.limit)
    return report


def _service_rows(groups: Sequence[SearchCount]) -> list[dict[str, Any]]:
    levels: defaultdict[str, Counter[str]] = defaultdict(Counter)
    topics: defaultdict[str, set[str]] = defaultdict(set)
    for group in groups:
        service, topic, level = group.values
        levels[service][level.lower()] += group.count
        topics[service].add(topic)
    rows: list[dict[str, Any]] = []
    for service, counts in sorted(levels.items()):
        names = sorted(topics[service])
        if (omitted := len(names) - _TOPICS_PER_SERVICE_MAX) > 0:
            names[_TOPICS_PER_SERVICE_MAX:] = [f"{ELLIPSIS}{omitted} topics]"]
        row = {
            "service": service or None,
            "lines": counts.total(),
            "errors": sum(counts[level] for level in _ERROR_LEVELS),
            "warnings": counts["warning"],
            "topics": names,
        }
        # Errors may hide among these lines, so zero errors must not look reassuring.
        if without_level := sum(counts[level] for level in counts.keys() - _LEVEL_NAMES):
            row["lines_without_known_level"] = without_level
        rows.append(row)
    return sorted(rows, key=lambda row: (-row["errors"], -row["lines"]))


async def list_fields(call: ToolCall, arguments: ListArguments) -> Report:
    """Return the fields of the matching lines, with their most frequent values."""
    found = await call.summarize(async_search_fields, arguments, top=_VALUES_PER_FIELD)
    report = call.report(has_hits=bool(found.total_lines))
    report.notes.append(
        f"{counted(len(found), 'field')} in {counted(found.total_lines, 'line')}. `top` has only "
        f"the {_VALUES_PER_FIELD} most frequent values; count by a field returns more."
    )
    if found.omitted_field_lines:
        report.notes.append(
            f"CUT: rarer fields, each in at most {counted(found.omitted_field_lines, 'line')}. "
            "Narrow the query to see them."
        )
    report.noun, report.shortened_advice = "fields", "count by a field returns longer values"
    report.show_page(list(map(_field_row, found)), arguments.skip, arguments.limit)
    return report


def _field_row(summary: FieldSummary) -> dict[str, Any]:
    row = {
        "field": shortened(summary.query_name, _TEXT_BYTES_MAX),
        "type": "|".join(summary.types),
        "lines": summary.lines,
        "distinct": summary.distinct_values,
        "top": [[shortened(top.value, _VALUE_BYTES_MAX), top.count] for top in summary.values],
    }
    if summary.count_error or summary.lines_error:
        row["counts_are_lower_bounds"] = True
    return row


async def count(call: ToolCall, arguments: CountArguments) -> Report:
    """Return the number of matching lines and their statistics, by fields and by time."""
    fields = split(arguments.by)
    if not arguments.top_by:
        statistics = statistic_names(arguments.stats or (), "count")
        arguments.top_by = statistics[0] if fields and statistics else "count"
    groups = await call.summarize(
        async_search_counts,
        arguments,
        by=fields,
        every=duration_ms("every", arguments.every) if arguments.every else None,
        time_zone=arguments.time_zone or None,
        stats=arguments.stats or (),
        top=arguments.limit if fields else None,
        top_by=arguments.top_by,
    )
    report = call.report(has_hits=any(group.count for group in groups))
    report.notes += _count_notes(groups, arguments)
    if groups.cut and not groups.cut.ranking_is_exact and groups.cut.message not in report.warnings:
        report.warnings.append(groups.cut.message)
    rows = [_count_row(group, fields, arguments.time_zone) for group in groups]
    report.show_page(rows, arguments.skip, _BUCKET_ROWS_MAX if arguments.every else len(rows))
    return report


def _count_notes(groups: SearchCounts, arguments: CountArguments) -> list[str]:
    if not groups:
        return ["No matching line was found."]
    notes = []
    if arguments.every:
        notes.append(
            "`time` is the start of a bucket. Empty buckets are omitted, and the first and the "
            "last one may be partial. A longer `every` gives fewer rows."
        )
    elif arguments.by and groups[0].bucket_total:
        notes.append(f"{counted(groups[0].bucket_total, 'line')} in total.")
    if errors := [error for group in groups for error in group.relative_errors.values()]:
        notes.append(f"Some statistics are estimates, within {max(errors):.1%}.")
    if cut := groups.cut:
        total = "very many" if cut.total_series is None else f"{cut.total_series:,}"
        notes.append(
            f"CUT: only the top {cut.returned_series:,} of {total} groups, ranked by "
            f"{arguments.top_by}. Raise limit, change top_by, or narrow the query."
        )
    return notes


def _count_row(group: SearchCount, fields: Sequence[str], time_zone: str) -> dict[str, Any]:
    row: dict[str, Any] = {}
    if group.bucket_start_ms is not None:
        row["time"] = _bucket_time(group.bucket_start_ms, time_zone)
    if fields:
        row["by"] = dict(zip(fields, group.nullable_values, strict=True))
    row["count"] = group.count
    for name, value in group.stats.items():
        row[name] = json_number(round(value, _DECIMALS) if value and abs(value) >= 1 else value)
        exact = group.decimals.get(name)
        if exact is not None and abs(exact) >= _LONG_DECIMAL_MIN:
            row[name] = f"{exact:f}"
    return row


def _bucket_time(start_ms: int, time_zone: str) -> str:
    if time_zone and (moment := local(start_ms, zone_of(time_zone))):
        return moment.isoformat()
    return format_timestamp(start_ms).replace(".000Z", "Z")


async def patterns(call: ToolCall, arguments: PatternArguments) -> Report:
    """Return the templates of the matching lines, or those that are new or rising."""
    arguments.since = arguments.since or ("1d" if arguments.new_since else "1h")
    found = await call.summarize(
        async_search_patterns,
        arguments,
        new_since=arguments.new_since,
        problems=arguments.problems,
        limit=arguments.limit,
    )
    report = call.report(has_hits=bool(found.total_lines))
    noun = "problem" if arguments.problems else "pattern"
    kind = f"new or rising {noun}" if arguments.new_since else noun
    total = counted(len(found) + found.omitted_patterns, kind)
    report.notes.append(f"{total} in {counted(found.total_lines, 'line')}.")
    if found:
        report.notes.append(
            "`query` finds a pattern's lines in the same time range. `service`, `example` and "
            "`ref` are those of its latest line."
        )
    if found and arguments.problems:
        report.notes.append(
            "`count` is lines, and `occurrences` counts each trace once. `consequences` are the "
            "other errors of the same traces. follow_request shows a `trace_id`."
        )
    if found.ungrouped_lines:
        report.notes.append(
            f"INCOMPLETE: {counted(found.ungrouped_lines, 'line')} could not be grouped, so "
            "patterns may be missing and counts too low. Narrow the query."
        )
    report.noun, report.remaining = f"{noun}s", found.omitted_patterns
    report.shortened_advice = "read_line returns all of the latest line"
    report.rows = list(map(_pattern_row, found))
    return report


def _pattern_row(pattern: LogPattern) -> dict[str, Any]:
    example = pattern.example
    row: dict[str, Any] = {
        "change": pattern.change,
        "level": shortened(pattern.level or "", _VALUE_BYTES_MAX),
        "count": pattern.count,
        "recent_count": pattern.recent_count if pattern.change == "rising" else None,
        "rate_factor": pattern.rise and round(pattern.rise, 1),
        "first": format_timestamp(pattern.first_ms),
        "last": format_timestamp(pattern.last_ms),
        "query": shortened(pattern.query, _QUERY_BYTES_MAX),
        "service": shortened(example.service or "", _VALUE_BYTES_MAX),
        "example": shortened(example.text, _TEXT_BYTES_MAX),
        "ref": reference(example.topic, example.partition, example.offset),
    }
    if problem := pattern.problem:
        shown = problem.consequences[:_CONSEQUENCES_MAX]
        row |= {
            "occurrences": problem.occurrences,
            "place": shortened(problem.place or "", _TEXT_BYTES_MAX),
            "versions": [*problem.versions, *["…"] * problem.has_more_versions],
            "services": [*problem.services, *["…"] * problem.has_more_services],
            "trace_id": problem.trace_id,
            "consequences": [
                [shortened(each.template, _TEXT_BYTES_MAX), each.count] for each in shown
            ],
            "more_consequences": len(problem.consequences) - len(shown),
        }
    return {name: value for name, value in row.items() if value}
