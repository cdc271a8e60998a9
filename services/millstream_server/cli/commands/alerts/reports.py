"""Prints rules, their states, tests and history."""

import textwrap
from collections.abc import Mapping, Sequence
from decimal import Decimal
from typing import TYPE_CHECKING, Any

from millstream.shared.units.formats import format_duration
from millstream.shared.wording import counted
from millstream_server.alerts.delivery.payloads.text import forget_hint
from millstream_server.alerts.kinds import ABSENCE_KINDS, LINE_KINDS
from millstream_server.alerts.pattern_ids import unnamed_pattern
from millstream_server.cli.admin.documents import document
from millstream_server.cli.commands.alerts.options import exact_duration
from millstream_server.cli.commands.logs.rendering.local_time import describe_time
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Column, Output, Table
from millstream_server.cli.invocation.wrapping import terminal_width, wrapped_for
from millstream_server.cluster.health_rules import Severity
from millstream_server.runtime.text.control_characters import visible

if TYPE_CHECKING:
    from millstream import (
        AlertBacktest,
        AlertChange,
        AlertEvent,
        AlertFiring,
        AlertInfo,
        AlertRule,
        AlertSuggestion,
    )

_UNITS = {
    "backlog": "record",
    "stuck": "record",
    "retention": "record",
    "dead_letters": "dead letter",
}
_PATTERNS_MAX = 3
_INDENT = "  "
_VALUE = Column("value", "value", right=True)
_RULE_COLUMNS = (
    Column("name", "name"),
    Column("state", "state"),
    _VALUE,
    Column("condition", "condition"),
    Column("notifies", "notifies", stacks=True),
    *(Column(key, key, wide=True) for key in ("since", "reminder", "topics", "query", "owner")),
)
_EVENT_COLUMNS = (
    *(Column(key, key) for key in ("time", "rule", "event", "group")),
    _VALUE,
    Column("message", "message"),
    *(Column(key, key, wide=True) for key in ("samples", "id")),
)


def note_changes(invocation: Invocation, changes: Sequence["AlertChange"]) -> None:
    """Print the outcome and the warnings for each rule and destination on stderr."""
    for change in changes:
        item = f"{change.kind} {change.name}"
        if invocation.dry_run and change.action != "unchanged":
            invocation.output.note(f"would {change.action.removesuffix('d')} {item}")
        else:
            invocation.output.note(f"{item} {change.action}")
        for warning in change.warnings:
            _warn(invocation.output, f"warning: {item}: {warning}")


def show_changes(invocation: Invocation, changes: Sequence["AlertChange"]) -> None:
    """Print the changes as the result of a command."""
    note_changes(invocation, changes)
    invocation.output.show(document(changes))


def show_alerts(output: Output, alerts: Sequence["AlertInfo"]) -> None:
    """Print a row for each rule, and then each distinct problem once."""
    empty = "No alert rules that you can see. Try `millstream alert recommend` or `create`."
    rows = list(map(_facts, alerts))
    footer = [
        row for alert in alerts for line in _new_patterns(alert) for row in _wrapped(output, line)
    ]
    output.show(document(alerts), Table(_RULE_COLUMNS, rows, empty=empty, footer=footer))
    affected: dict[str, list[str]] = {}
    for alert in alerts if output.prints_tables else ():
        for problem in filter(None, (alert.error, alert.delivery_error, *alert.warnings)):
            affected.setdefault(problem, []).append(alert.name)
    for problem, names in affected.items():
        _warn(output, f"{', '.join(names)}: {problem}")


def show_alert(output: Output, alert: "AlertInfo") -> None:
    """Print all facts of a rule, and its firing and pending groups."""
    if not output.prints_tables:
        output.show(document(alert))
        return
    for name, text in (*_facts(alert).items(), *(("warning", text) for text in alert.warnings)):
        if text:
            line = f"{name.capitalize() + ':':13} {visible(' '.join(text.splitlines()))}"
            output.line(line if name == "query" else wrapped_for(output.stdout, line))
    kind = alert.rule.kind
    if any(firing.group for firing in alert.firing):
        output.line("")
        output.show(None, _firings(alert.firing, alert.firing_total, [_VALUE], kind))
    if alert.pending:
        output.line("")
        output.show(
            None, _firings(alert.pending, alert.pending_total, [_VALUE], kind, "pending since")
        )
    if kind in ABSENCE_KINDS and alert.rule.group_by and (alert.firing or alert.pending):
        output.note(visible(forget_hint(alert.name, alert.rule.group_by)))


def show_backtest(output: Output, result: "AlertBacktest", *, is_below: bool = False) -> None:
    """Print the periods in which a rule would have fired."""
    if output.prints_tables:
        total = result.firings_total
        outcome = f"have fired {counted(total, 'time')}" if total else "not have fired"
        period = f"{describe_time(result.since_ms)} and {describe_time(result.until_ms)}"
        output.line(wrapped_for(output.stdout, f"The rule would {outcome} between {period}."))
        if result.peak_value is not None:
            peak = _number(result.exact_peak_value or result.peak_value)
            output.line(f"The {'lowest' if is_below else 'highest'} value was {peak}.")
    columns = [Column("for", "for"), Column("low" if is_below else "peak", "value", right=True)]
    tables = [_firings(result.firings, result.firings_total, columns)] if result.firings else []
    output.show(document(result), *tables)
    if result.suggestion and output.prints_tables:
        _show_suggestion(output, result.suggestion)
    for warning in result.warnings:
        _warn(output, f"warning: {warning}")


def show_events(output: Output, events: Sequence["AlertEvent"]) -> None:
    """Print a row for each event. A terminal shows the group and the message below the event,
    because columns would leave them only a few characters."""
    if events and output.form == "table" and output.stdout.isatty():
        for event in events:
            output.line("\n".join(_event_lines(output, event)))
        return
    rows = [
        {
            "time": describe_time(event.time_ms),
            "rule": event.rule,
            "event": _outcome(event),
            "group": _pairs(event.group),
            "value": _measure(event.exact_value or event.value, event.rule_kind),
            "message": event.message,
            "samples": [f"{line.topic}:{line.partition}@{line.offset}" for line in event.samples],
            "id": event.id,
        }
        for event in events
    ]
    output.show(document(events), Table(_EVENT_COLUMNS, rows, empty="No events."))


def _outcome(event: "AlertEvent") -> str:
    return event.kind + (" (muted)" if event.muted else "")


def _event_lines(output: Output, event: "AlertEvent") -> list[str]:
    """Return the rows of an event. For a rule on lines, the message has the value."""
    subject = _pairs(event.group)
    if pattern_id := unnamed_pattern(event.group):
        places = (f" in {line.topic}" for line in event.samples)
        subject = f"pattern {pattern_id}{next(places, '')} (no sample line could be read)"
    heading = f"{describe_time(event.time_ms)}  {_outcome(event):9}  {event.rule}"
    if event.rule_kind not in LINE_KINDS and event.value is not None:
        heading += f" ({_measure(event.value, event.rule_kind)})"
    details = filter(None, (subject, event.message))
    return [visible(heading), *(row for text in details for row in _wrapped(output, text, _INDENT))]


def _wrapped(output: Output, text: str, indent: str = "") -> list[str]:
    """Break a text between its words at the width of a terminal, and indent the further rows."""
    return textwrap.wrap(
        visible(" ".join(text.splitlines())),
        terminal_width(output.stdout),
        initial_indent=indent,
        subsequent_indent=indent + _INDENT,
        break_long_words=False,
        break_on_hyphens=False,
    )


def _new_patterns(alert: "AlertInfo") -> list[str]:
    """Return a line for each of the worst patterns for which a rule fires."""
    firing = alert.firing[:_PATTERNS_MAX] if alert.rule.kind == "new_pattern" else ()
    texts = [visible(each.group.get("pattern", "")) for each in firing]
    if firing and alert.firing_total > len(firing):
        texts.append(f"and {alert.firing_total - len(firing):,} more")
    return [f"{alert.name}: {text}" for text in texts]


def _show_suggestion(output: Output, suggestion: "AlertSuggestion") -> None:
    times = counted(suggestion.firings_total, "time")
    delays = {"--for": suggestion.for_ms, "--keep-firing": suggestion.keep_firing_ms}
    options = [f"{name} {exact_duration(ms)}" for name, ms in delays.items() if ms]
    output.line("")
    output.line(f"The rule flaps. With these options, it would have fired {times}:")
    output.line(f"  {' '.join(options)}")


def _warn(output: Output, text: str) -> None:
    output.warn(wrapped_for(output.stderr, visible(text)))


def _facts(alert: "AlertInfo") -> dict[str, str]:
    rule = alert.rule
    return {
        "name": alert.name,
        "description": rule.description,
        "topics": ",".join(rule.topics),
        "groups": ",".join(rule.group_ids),
        "findings": ", ".join(rule.findings),
        "ignores": ", ".join(rule.ignored_findings),
        "query": rule.query,
        "condition": _condition(rule),
        "baseline": format_duration(rule.baseline_ms) if rule.baseline_ms else "",
        "reminder": f"every {format_duration(rule.remind_ms)}" if rule.remind_ms else "",
        "notifies": ",".join(rule.destinations) or "nobody",
        "labels": _pairs(rule.labels),
        "owner": alert.owner,
        "source": alert.source,
        "state": _state(alert),
        "since": _time(alert.since_ms),
        "value": _measure(alert.exact_value or alert.value, rule.kind),
        "evaluated": _time(alert.evaluated_ms),
        "muted until": _time(alert.muted_until_ms),
        "mute reason": alert.mute_reason,
        "problem": alert.error,
        "delivery": alert.delivery_error,
    }


def _state(alert: "AlertInfo") -> str:
    remarks = [f"{alert.pending_total:,} pending"] if alert.pending_total else []
    if alert.muted_until_ms:
        remarks.append("muted")
    return f"{alert.state} ({', '.join(remarks)})" if remarks else alert.state


def _subject(rule: "AlertRule") -> str:
    window = format_duration(rule.window_ms)
    limit = str(rule.above or rule.below or 0).removesuffix(".0")
    subjects = {
        "threshold": f"{rule.statistic or 'count'} > {limit} in {window}",
        "below": f"{rule.statistic or 'count'} < {limit} in {window}",
        "silence": f"no line in {window}",
        "lag": f"lag > {window}",
        "backlog": f"backlog > {limit}",
        "stuck": "stuck group",
        "retention": f"unread records deleted in {window}",
        "health": "health finding",
    }
    return subjects.get(rule.kind, f"{rule.kind.replace('_', ' ')} in {window}")


def _condition(rule: "AlertRule") -> str:
    text = _subject(rule) + (f" by {','.join(rule.group_by)}" if rule.group_by else "")
    if rule.for_ms:
        text += f", for {format_duration(rule.for_ms)}"
    if rule.keep_firing_ms:
        text += f", keep firing {format_duration(rule.keep_firing_ms)}"
    return text


def _firings(
    firings: Sequence["AlertFiring"],
    total: int,
    columns: Sequence[Column],
    kind: str = "threshold",
    start_title: str = "fired",
) -> Table:
    rows: list[dict[str, Any]] = [
        {
            "fired": describe_time(firing.since_ms),
            "for": format_duration(firing.until_ms - firing.since_ms)
            if firing.until_ms
            else "ongoing",
            "value": _measure(firing.exact_value or firing.value, kind),
            "group": _pairs(firing.group),
            "query": firing.query,
            "message": firing.message,
        }
        for firing in firings
    ]
    group = Column("group", "group", wide=not any(firing.group for firing in firings))
    details = [group, Column("query", "query", wide=True)]
    if any(firing.message for firing in firings):  # It names the group too.
        details = [Column("group", "group", wide=True), Column("message", "message")]
    return Table(
        [Column(start_title, "fired"), *columns, *details],
        rows,
        footer=[f"and {total - len(rows):,} more"] if total > len(rows) else [],
    )


def _pairs(values: Mapping[str, str]) -> str:
    return " ".join(f"{name}={value}" for name, value in values.items())


def _time(time_ms: int | None) -> str:
    return describe_time(time_ms) if time_ms else ""


def _measure(value: float | Decimal | None, kind: str) -> str:
    """Return a value with its unit. That of a rule on lines depends on its statistic."""
    if value is None:
        return ""
    if kind == "lag":
        return format_duration(int(value * 1000))
    if kind == "health":
        return Severity(int(value)).name.lower()
    return counted(int(value), _UNITS[kind]) if kind in _UNITS else _number(value)


def _number(value: float | Decimal | None) -> str:
    if value is None:
        return ""
    # Six digits would lose the cents of a larger amount.
    return (
        f"{value:.2f}".rstrip("0").rstrip(".")
        if abs(float(value)) >= 10_000
        else f"{float(value):g}"
    )
