"""Builds the notification for an event. No I/O."""

from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime

from millstream.shared.units.formats import format_rough_duration, format_timestamp
from millstream.v1.search_service_pb2 import SearchHit
from millstream_metadata import catalog
from millstream_server.alerts.decisions.line_period import line_period
from millstream_server.alerts.decisions.rule import EvaluatedRule
from millstream_server.alerts.decisions.state import Alert, TransitionEvent
from millstream_server.alerts.decisions.status import Signatures, narrowed_query
from millstream_server.alerts.decisions.wording import clock_error, group_of
from millstream_server.alerts.delivery.payloads.links import (
    dead_letters_link,
    page_link,
    rule_link,
    search_link,
)
from millstream_server.alerts.delivery.payloads.notification import (
    Destination,
    Notification,
    NotificationSample,
    SampleParts,
)
from millstream_server.alerts.delivery.payloads.text import shortened
from millstream_server.logs.fields.bookkeeping import without_bookkeeping
from millstream_server.logs.fields.traces.ids import normalized_id
from millstream_server.logs.fields.traces.spans import is_received_span, span_duration_ms
from millstream_server.search.standing.arrivals.ranges import LATE_MS

_SAMPLE_LENGTH_MAX = 4000


def destination_of(stored: catalog.StoredDestination) -> Destination:
    """Convert a destination of the metadata."""
    return Destination(
        name=stored.name,
        kind=catalog.destination_kind_name(stored.kind),
        url=stored.url,
        recipients=stored.recipients,
        sender=stored.sender,
        body_template=stored.body_template,
        content_type=stored.content_type,
        headers=dict(stored.headers),
    )


def notification_of(
    event: TransitionEvent,
    hits: Sequence[SearchHit],
    signatures: Signatures,
    cluster: str,
    console_url: str,
) -> Notification:
    """Return the notification, with ``hits`` as the alert's samples and consequences."""
    rule = event.rule
    alert = event.alert
    summary = event.message
    places = {(line.topic, line.partition, line.offset) for line in alert.consequences}
    consequences = [hit for hit in hits if _place_of(hit) in places]
    hits = [hit for hit in hits if _place_of(hit) not in places]
    patterns = tuple(signatures[key].text for key in alert.patterns if key in signatures)
    if patterns and event.status == "firing":
        summary += f"{':' if len(alert.patterns) == 1 else ', such as'} {patterns[0]}"
    if rule.kind == "new_pattern" and alert.role == "group":
        hits = _of_different_requests(hits)
    worst_ms = max(_clock_lags_ms(alert, hits), key=abs, default=0)
    if worst_ms and event.status == "firing":
        summary += f" (a sender's clock is {clock_error(worst_ms)})"
    elif event.status == "firing" and not rule.fires_on_absence:
        summary += _own_time_remark(hits)
    group = group_of(rule, alert)
    if alert.dead_letter_topics and "group" in group:  # The page of a queue shows them itself.
        link = dead_letters_link(
            console_url, alert.dead_letter_topics, group["group"], group["topic"]
        )
    elif alert.role == "group" and not rule.reads_lines:
        link = page_link(console_url, group)
    elif alert.role == "group":
        since_ms, until_ms = line_period(
            rule, alert, event.time_ms, is_open=event.status == "firing"
        )
        query = narrowed_query(rule, alert, signatures)
        link = search_link(console_url, rule.topics, query, since_ms, until_ms or None)
    else:
        link = rule_link(console_url, rule.name)
    signature = signatures.get(alert.labels)
    return Notification(
        id=event.id,
        cluster=cluster,
        rule=rule.name,
        kind="error" if alert.role == "failure" else rule.kind,
        status=event.status,
        summary=summary,
        started_ms=alert.since_ms,
        at_ms=event.time_ms,
        group=group,
        labels=rule.labels,
        pattern=signature.text if signature else alert.exception,
        patterns=patterns if event.status == "firing" else (),
        exception=_shared_exception(event, hits),
        description=rule.description,
        count=alert.count,
        value=alert.value,
        exact_value=alert.exact_value,
        threshold=None if alert.role == "failure" else _threshold(rule),
        exact_threshold="" if alert.role == "failure" else rule.exact_above or rule.exact_below,
        samples=tuple(map(_sample_of, hits)) if event.status == "firing" else (),
        consequences=tuple(map(_sample_of, consequences)),
        link=link,
        is_reminder=event.is_reminder,
    )


def _place_of(hit: SearchHit) -> tuple[str, int, int]:
    return hit.topic, hit.record.partition, hit.record.offset


def _of_different_requests(hits: Sequence[SearchHit]) -> Sequence[SearchHit]:
    """Keep one sample of a pattern for each request, because a line and its span say the same. The
    samples of a single request all stay."""
    by_request: dict[object, SearchHit] = {}
    for hit in hits:
        by_request.setdefault(normalized_id(hit.line.trace_id) or _place_of(hit), hit)
    return list(by_request.values()) if len(by_request) > 1 else hits


def _threshold(rule: EvaluatedRule) -> float | None:
    """Return the limit for an alert's value, if the rule has one."""
    if rule.kind == "lag":
        return rule.window_ms / 1000
    return float(rule.threshold) if rule.kind in ("threshold", "below", "backlog") else None


def _shared_exception(event: TransitionEvent, hits: Sequence[SearchHit]) -> str:
    """Return the type of the exception that every sample has, if these lines caused the firing."""
    if event.status != "firing" or event.rule.fires_on_absence or event.alert.role != "group":
        return ""
    types = {hit.line.exception_type for hit in hits}
    return types.pop() if len(types) == 1 else ""


def _own_time_remark(hits: Sequence[SearchHit]) -> str:
    """Name the time of a late line whose record has the time of its sending, as a plain producer
    writes it. Only a time with a zone is known to be late."""
    for hit in hits:
        with suppress(ValueError, OverflowError):
            own_ms = round(datetime.fromisoformat(hit.line.time).timestamp() * 1000)
            # Programs write the year 1 or 1970 for a time that was never set.
            if 0 < own_ms < hit.record.timestamp_ms - LATE_MS:
                delay = format_rough_duration(hit.record.timestamp_ms - own_ms)
                return f" (a line is from {format_timestamp(own_ms)}, and arrived {delay} late)"
    return ""


def _clock_lags_ms(alert: Alert, hits: Sequence[SearchHit]) -> list[int]:
    """Return how long after its timestamp each line counted, or each span after its end. Only a
    wrong clock causes a lag."""
    counted_ms = {(each.topic, each.partition, each.offset): each.time_ms for each in alert.samples}
    lags_ms = []
    for hit in hits:
        record = hit.record
        lag_ms = counted_ms[_place_of(hit)] - record.timestamp_ms
        lags_ms.append(lag_ms and lag_ms - span_duration_ms(record.value_text.encode()))
    return lags_ms


def _sample_of(hit: SearchHit) -> NotificationSample:
    record = hit.record
    line = hit.line
    parts = None
    if line.structured and line.message:
        exception = ": ".join(filter(None, (line.exception_type, line.exception_message)))
        others = line.other_json if line.other_json != "{}" else ""
        text = " ".join(filter(None, (line.level, line.service, line.message, exception, others)))
        # A message that has the stack trace already shows the exception.
        has_exception = bool(exception) and exception not in line.message
        is_span = is_received_span(record.value_text.encode())
        parts = SampleParts(
            origin=", ".join(filter(None, (line.level, line.service)))[:_SAMPLE_LENGTH_MAX],
            message=shortened(line.message, _SAMPLE_LENGTH_MAX),
            exception_type=line.exception_type[:_SAMPLE_LENGTH_MAX] if has_exception else "",
            exception_message=line.exception_message if has_exception else "",
            fields=shortened(without_bookkeeping(others, is_span=is_span), _SAMPLE_LENGTH_MAX),
        )
    else:
        text = hit.decoded_value.text or record.value_text or record.value.decode(errors="replace")
    return NotificationSample(
        topic=hit.topic,
        partition=record.partition,
        offset=record.offset,
        timestamp_ms=record.timestamp_ms,
        text=shortened(text, _SAMPLE_LENGTH_MAX),
        parts=parts,
    )
