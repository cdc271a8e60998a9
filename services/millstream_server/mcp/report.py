"""The result of a tool call, and its text, which never exceeds ``RESPONSE_BYTES_MAX``. No I/O."""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from millstream import SearchProgress
from millstream.shared.units.formats import format_timestamp
from millstream.shared.wording import counted
from millstream_server.mcp.marking import ELLIPSIS, encoded, marked, shortened

RESPONSE_BYTES_MAX = 24_000
# The rest of a response is reserved for the tags and the server's own sentences.
_DATA_BYTES_MAX = RESPONSE_BYTES_MAX - 2_000
_WARNINGS_BYTES_MAX = 8_000
_WARNING_BYTES_MAX = 1_500
# A row of this size fits beside any warnings.
_ROW_BYTES_MAX = 13_000
_NAMED_PARTITIONS_MAX = 10
# The brokers' warning about topics that ACLs hide, which is the normal state of a team's member.
_HIDDEN_TOPICS = re.compile(
    r"(Some log|No log topic is hidden\. Only some other) topics are left out, "
    r"because .+ does not have the permission READ on them\."
)


@dataclass
class Report:
    """The result of a tool. Text from the cluster or from the call's arguments belongs only in
    ``warnings`` and ``rows``, which are marked as data."""

    #: The server's own sentences.
    notes: list[str]
    warnings: list[str] = field(default_factory=list)
    rows: Sequence[object] = ()
    #: The plural noun for the rows.
    noun: str = "rows"
    #: The number of rows that the caller has skipped. None if the tool cannot skip rows.
    skip: int | None = None
    #: The number of rows that follow ``rows``. None if there are some, but it is unknown.
    remaining: int | None = 0
    #: The arguments with which another call covers the same lines, such as ``since="…"``.
    same_range: Sequence[str] = ()
    #: How to get the rest of a shortened text.
    shortened_advice: str = "search returns the lines, and read_line all of a line"
    #: How to get fewer rows. Empty if the tool has no such argument.
    narrowing_advice: str = "Narrow the query or the time range"
    is_error: bool = False

    def show_page(self, rows: Sequence[object], skip: int, limit: int) -> None:
        """Show a part of all rows, and let the caller continue after it."""
        self.rows, self.skip = rows[skip : skip + limit], skip
        self.remaining = max(0, len(rows) - skip - limit)
        if rows and not self.rows:
            self.notes.append(f"skip is beyond the last of the {len(rows):,} {self.noun}.")


def new_report(progress: SearchProgress, now_ms: int, *, has_hits: bool) -> Report:
    """Return a report that states what a search has covered, with all of its warnings."""
    warnings = dict.fromkeys(_warnings(progress, has_hits))
    report = Report([], [text for text in warnings if not _HIDDEN_TOPICS.fullmatch(text)])
    failed = len({(failure.topic, failure.partition) for failure in progress.failures})
    if failed:
        report.notes.append(
            f"INCOMPLETE: {failed:,} of {counted(progress.partitions_total, 'partition')} could "
            "not be searched completely, so lines may be missing and counts too low. Do not "
            "conclude that something did not happen. The warnings give the reason."
        )
    if not progress.partitions_total:
        report.notes.append(
            "NOTHING WAS SEARCHED: no topic that this login may read matches `topics`. Call "
            "list_topics to see the others."
        )
    elif len(report.warnings) < len(warnings):
        report.notes.append("This covers the topics that this login may read. Others are left out.")
    since, until = "the start of the retention", f"now ({format_timestamp(now_ms)})"
    if progress.since_ms is not None:
        since = format_timestamp(progress.since_ms)
    if progress.until_ms is not None:
        until = format_timestamp(progress.until_ms)
    report.notes.append(f"Time range: {since} to {until}.")
    report.same_range = same_range(progress.since_ms, progress.until_ms or now_ms)
    return report


def same_range(since_ms: int | None, until_ms: int | None) -> list[str]:
    """Return the value of ``Report.same_range``."""
    bounds = {"since": since_ms, "until": until_ms}
    return [f'{name}="{format_timestamp(ms)}"' for name, ms in bounds.items() if ms is not None]


def _warnings(progress: SearchProgress, has_hits: bool) -> Iterator[str]:
    """Yield the warnings of a search."""
    partitions_by_reason = defaultdict(list)
    for failure in progress.failures:
        reason = failure.message or failure.error
        partitions_by_reason[reason].append(f"{failure.topic}:{failure.partition}")
    yield from progress.warnings
    for reason, partitions in partitions_by_reason.items():
        names = ", ".join(partitions[:_NAMED_PARTITIONS_MAX])
        if len(partitions) > _NAMED_PARTITIONS_MAX:
            names += f" and {len(partitions) - _NAMED_PARTITIONS_MAX:,} more"
        yield f"Could not search {names} completely: {reason}"
    yield from (f"Lines may be missing. {text}" for text in progress.removing_policies.values())
    yield from (*progress.negated_hints, *progress.notes) if has_hits else progress.hints


def error_report(note: str, details: Iterable[str] = ()) -> Report:
    """Return the report of a call that has no result."""
    return Report(
        [f"FAILED, so this says nothing about the logs. {note}"], [*details], is_error=True
    )


def text_of(report: Report, tag_suffix: str) -> str:
    """Return the response. It has as many rows as fit, and says what it omits."""
    label = "error" if report.is_error else "warning"
    warnings = _fitting(
        (encoded({label: shortened(text, _WARNING_BYTES_MAX)}) for text in report.warnings),
        _WARNINGS_BYTES_MAX,
    )
    rows = _fitting(map(_encoded_row, report.rows), _DATA_BYTES_MAX - _size(warnings))
    notes = list(report.notes)
    if warnings and not report.is_error:
        notes.append(f"Read the {counted(len(warnings), 'warning')} below before you conclude.")
    if omitted := len(report.warnings) - len(warnings):
        notes.append(f"CUT: {counted(omitted, 'more warning')}. Search fewer topics to see them.")
    if len(rows) < len(report.rows) or report.remaining != 0:
        notes.append(_omitted_rows_note(report, len(rows)))
    if any(ELLIPSIS in row for row in rows):
        notes.append(f"CUT: {ELLIPSIS}N] marks an omitted part; {report.shortened_advice}.")
    data = [*warnings, *rows]
    return "\n".join([*notes, *(marked(data, tag_suffix) if data else ())])


def _encoded_row(row: object) -> str:
    line = encoded(row)
    if len(line.encode()) <= _ROW_BYTES_MAX:
        return line
    return encoded({"start_of_row": shortened(line, _ROW_BYTES_MAX // 2)})


def _size(lines: Iterable[str]) -> int:
    return sum(len(line.encode()) + len("\n") for line in lines)


def _fitting(lines: Iterable[str], bytes_max: int) -> list[str]:
    """Return the first lines, as far as they fit."""
    kept = []
    for line in lines:
        bytes_max -= _size([line])
        if bytes_max < 0:
            break
        kept.append(line)
    return kept


def _omitted_rows_note(report: Report, shown: int) -> str:
    unfitting = len(report.rows) - shown
    rest = "more"
    if report.remaining is not None:
        rest = f"{report.remaining + unfitting:,} more"
    reason = f", because a response has at most {RESPONSE_BYTES_MAX:,} bytes" if unfitting else ""
    advice = report.narrowing_advice
    if report.skip is not None:
        arguments = ", ".join([f"skip={report.skip + shown}", *report.same_range])
        advice += f"{', or repeat' if advice else 'Repeat'} the call with {arguments}"
    elif not unfitting:
        advice += ", or raise limit"
    return f"CUT: {shown:,} shown, {rest} {report.noun} omitted{reason}. {advice}."
