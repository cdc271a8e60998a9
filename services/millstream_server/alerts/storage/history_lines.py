"""The format of ``__alert_history``: a JSON line for each event. No I/O.

Of the text of log lines, it has only the values of groups, and the type and frames of exceptions.
"""

import math

import msgspec

from millstream.shared.units.formats import format_timestamp
from millstream.v1 import alert_service_pb2 as pb
from millstream_server.alerts.decisions.line_period import (
    BEFORE_SILENCE_MS,
    LinePeriod,
    line_period,
)
from millstream_server.alerts.decisions.state import TransitionEvent
from millstream_server.alerts.decisions.wording import group_of, query_of
from millstream_server.alerts.kinds import KINDS

_INFINITIES: dict[float | None, str] = {math.inf: "Infinity", -math.inf: "-Infinity"}
_VERSION = 1
_KINDS = {
    "firing": pb.ALERT_EVENT_KIND_FIRING,
    "resolved": pb.ALERT_EVENT_KIND_RESOLVED,
    "failing": pb.ALERT_EVENT_KIND_FAILING,
    "recovered": pb.ALERT_EVENT_KIND_RECOVERED,
}
_RULE_KINDS: dict[str, "pb.AlertKind.ValueType"] = {name: number for number, name in KINDS.items()}
_OF_FAILURE = {"firing": "failing", "resolved": "recovered"}


class _HistorySample(msgspec.Struct):
    topic: str
    partition: int
    offset: int


class _HistoryLine(msgspec.Struct, kw_only=True):
    """``AlertEvent`` documents the fields."""

    time: str
    rule: str
    event: str
    message: str
    group: dict[str, str]
    value: float | None
    muted: bool
    samples: list[_HistorySample]
    id: str
    owner: str
    topics: tuple[str, ...]
    query: str
    window_ms: int
    time_ms: int
    version: int
    lines_since_ms: int = 0
    lines_until_ms: int = 0
    #: Only for a rule on consumers or health.
    kind: str | msgspec.UnsetType = msgspec.UNSET
    group_ids: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    #: Only for a new pattern with a stack trace, whose id is in ``group``.
    exception: str | msgspec.UnsetType = msgspec.UNSET
    #: Only if ``value`` may lack some digits, or is infinite, which JSON writes as null.
    exact_value: str | msgspec.UnsetType = msgspec.UNSET


def history_line(event: TransitionEvent) -> bytes:
    """Return the line for an event. It is the same if a new evaluator writes it again."""
    rule = event.rule
    alert = event.alert
    samples = alert.samples if event.status == "firing" else ()
    period = line_period(rule, alert, event.time_ms, is_open=False)
    line = _HistoryLine(
        time=format_timestamp(event.time_ms),
        rule=rule.name,
        event=_OF_FAILURE[event.status] if alert.role == "failure" else event.status,
        message=event.message,
        group=group_of(rule, alert),
        value=None if alert.value is None else float(alert.value),
        muted=event.is_muted,
        samples=[
            _HistorySample(sample.topic, sample.partition, sample.offset) for sample in samples
        ],
        id=event.id,
        owner=rule.owner,
        topics=rule.topics,
        query=query_of(rule, alert),
        window_ms=rule.window_ms,
        time_ms=event.time_ms,
        version=_VERSION,
        lines_since_ms=period.since_ms,
        lines_until_ms=period.until_ms,
        exception=alert.exception or msgspec.UNSET,
        exact_value=alert.exact_value or _INFINITIES.get(alert.value, msgspec.UNSET),
    )
    if not rule.reads_lines:
        line.kind = rule.kind
        line.group_ids = rule.group_ids
    return msgspec.json.encode(line)


def event_in(data: bytes) -> pb.AlertEvent:
    """Decode a line. Later versions may add fields, and kinds of event."""
    line = msgspec.json.decode(data, type=_HistoryLine)
    period = _period_of(line)
    return pb.AlertEvent(
        id=line.id,
        rule=line.rule,
        kind=_KINDS.get(line.event, pb.ALERT_EVENT_KIND_UNSPECIFIED),
        time_ms=line.time_ms,
        group={"pattern": line.exception} if line.exception else line.group,
        value=float(line.exact_value) if line.exact_value else line.value,
        exact_value=line.exact_value or "",
        message=line.message,
        muted=line.muted,
        samples=[pb.AlertSample(**msgspec.structs.asdict(sample)) for sample in line.samples],
        owner=line.owner,
        topics=line.topics,
        query=line.query,
        window_ms=line.window_ms,
        lines_since_ms=period.since_ms,
        lines_until_ms=period.until_ms,
        rule_kind=_rule_kind_of(line),
        group_ids=line.group_ids or (),
    )


def _rule_kind_of(line: _HistoryLine) -> "pb.AlertKind.ValueType":
    """A kind of a later version gets the strictest permissions, which are those for health."""
    if not line.kind:
        return pb.ALERT_KIND_UNSPECIFIED
    return _RULE_KINDS.get(line.kind, pb.ALERT_KIND_HEALTH)


def _period_of(line: _HistoryLine) -> LinePeriod:
    """A line of version 0.5.0 has only its window, and no value if it reports a silence."""
    if line.lines_until_ms or line.kind:
        return LinePeriod(line.lines_since_ms, line.lines_until_ms)
    before_ms = line.window_ms + (0 if line.value else BEFORE_SILENCE_MS)
    return LinePeriod(line.time_ms - before_ms, line.time_ms)
