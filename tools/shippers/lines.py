"""The log lines that the shippers are given, and the fields that each must have when it arrives."""

import json
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

_TRACE = {"trace_id": "0af7651916cd43dd8448eb211c80319c", "span_id": "b7ad6b7169203331"}
_AWKWARD = 'café 日本 "quoted" back\\slash\ttab'
# Syslog's severities, by number.
_SEVERITIES = ("EMERGENCY", "ALERT", "CRITICAL", "ERROR", "WARNING", "NOTICE", "INFO", "DEBUG")
_USER_FACILITY = 8


@dataclass(frozen=True)
class Line:
    """One log event, which may span several lines of text."""

    text: str
    # The fields that a search shows. None means that a field is absent.
    fields: dict[str, object]

    @property
    def message(self) -> str:
        return from_tag(str(self.fields["message"]))

    @property
    def is_error(self) -> bool:
        return self.fields.get("level") in _SEVERITIES[:4]


def from_tag(message: str) -> str:
    """Return a message without the time and level before its tag, which a search may leave out."""
    return message[max(0, message.find("from:")) :].removesuffix('"}')


def _past(milliseconds: int) -> datetime:
    """Return a time that no shipper can have taken from its own clock."""
    now = datetime.now(UTC) - timedelta(hours=1)
    return now.replace(microsecond=milliseconds * 1000)


def _json_line(message: str, host: str, level: str, **more: object) -> Line:
    time = _past(123)
    fields = {"message": message, "service": "shop", "host": f"other-{host}"}
    written = {"time": time.isoformat(), "level": level, **fields, "pid": 4711, **more}
    # The order's number does not fit into a float.
    order = 2**53 + 1
    return Line(
        json.dumps({**written, "logger": "cart", "order": order}),
        {**written, "time": time, "level": level.upper(), "order": order},
    )


def program_output(tag: str, service: str, host: str, count: int) -> list[Line]:
    """Return one line of each kind, and ``count`` ordinary lines. Each message contains ``tag``."""
    source = {"service": service, "host": host}

    def text(content: str, level: str | None, **more: object) -> Line:
        fields = {"message": content, "level": level, "exception": None, **source}
        return Line(content, {**fields, **more})

    def stack_trace(content: str, message: str) -> Line:
        return text(content, "ERROR", message=message, exception=content)

    raised, thrown = f"cart.Card.DoesNotExist: {tag} is unknown", f"12:00:01 ERROR {tag} failed"
    traceback = (
        'Traceback (most recent call last):\n  File "cart.py", line 7, in pay\n'
        f"    charge(card)\n    ^^^^^^^^^^^^\n{raised}"
    )
    java = (
        f"{thrown}\njava.lang.IllegalStateException: closed\n\tat shop.Cart.pay(Cart.java:7)\n"
        "Caused by: java.io.IOException: reset\n\tat shop.Bank.call(Bank.java:9)\n\t... 3 more"
    )
    second = _past(0)
    structlog = {"event": f"{tag} event", "level": "debug", "time": f"{second:%FT%TZ}"}
    odd = {"msg": f"{tag} odd", "time": "noon", "trace_id": "7", "log": "own"}
    kept = {name: odd[name] for name in ("trace_id", "log")}
    nameless = json.dumps({"tag": tag})
    return [
        text(f"{tag} has no level", None),
        text(f"2026-01-02 12:00:00,123 WARNING cart {tag} says {_AWKWARD}", "WARNING"),
        text(f"INFO {tag} has settings:\n  retries: 3", "INFO"),
        stack_trace(java, thrown),
        _json_line(f"{tag} {_AWKWARD}", host, "error", exception=traceback, **_TRACE),
        stack_trace(traceback, raised),
        text(json.dumps(structlog), "DEBUG", message=structlog["event"], time=second),
        text(json.dumps(odd), None, message=odd["msg"], **kept),
        text(nameless, None),
        text(f'{{"level": "ERROR", "message": "{tag} is cut o', None),
        text(f"INFO {tag} is long: {'x' * 100_000}", "INFO"),
        *(_json_line(f"{tag} paid {number}", host, "info") for number in range(count)),
        text(f"CRITICAL {tag} is the last line", "CRITICAL"),
    ]


def spans(tag: str, service: str, host: str, count: int) -> list[Line]:
    """Return ``count`` failed spans in OTLP/JSON. Each name contains ``tag``."""
    time = _past(123)
    start_ns = round(time.timestamp() * 1000) * 10**6
    values = {"order": 2**53 + 1, "note": _AWKWARD, "ratio": 5e-324}
    kinds = {int: "intValue", str: "stringValue", float: "doubleValue"}
    pairs = [{"key": key, "value": {kinds[type(one)]: one}} for key, one in values.items()]
    ids = {"traceId": _TRACE["trace_id"], "spanId": _TRACE["span_id"], "traceState": "a=1"}
    span = {
        **ids,
        "parentSpanId": "0c" * 8,
        "kind": 2,
        "startTimeUnixNano": start_ns,
        "endTimeUnixNano": start_ns + 12_345_678,
        "status": {"code": 2, "message": "declined"},
        "attributes": pairs,
        "events": [{"timeUnixNano": start_ns + 1, "name": "retry", "attributes": pairs}],
        "links": [{**ids, "attributes": pairs}],
    }
    fields = {
        **_TRACE,
        **values,
        "service": service,
        "host": host,
        "trace_state": "a=1",
        "parent_span_id": "0c" * 8,
        "span_kind": "server",
        "time": time,
        "duration_ms": 12.345678,
        "level": "ERROR",
        "error": "declined",
        "events": [{"time": f"{time:%FT%T.%f}001Z", "name": "retry", "attributes": values}],
        "links": [{**_TRACE, "trace_state": "a=1", "attributes": values}],
    }
    names = (f"{tag} {number}" for number in range(count))
    return [Line(json.dumps({**span, "name": name}), {**fields, "message": name}) for name in names]


def syslog_messages(tag: str, service: str, host: str, count: int) -> list[Line]:
    """Return ``count`` messages in the format of RFC 5424. Each contains ``tag``."""
    lines = []
    for number in range(count):
        time, severity = _past(123), number % len(_SEVERITIES)
        message, pid = f"{tag} {number} {_AWKWARD.expandtabs()}", 4711 if number % 3 else None
        head = f"<{_USER_FACILITY + severity}>1 {time.isoformat()} {host} {service} {pid or '-'}"
        fields = {"time": time, "level": _SEVERITIES[severity], "message": message, "pid": pid}
        lines.append(Line(f"{head} - - {message}", {**fields, "service": service, "host": host}))
    return lines
