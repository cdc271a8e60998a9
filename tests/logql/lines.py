"""Writes seeded lines to a node, and returns them as Loki's API should show them."""

import json
from datetime import UTC, datetime

from millstream import Producer
from millstream_server.logs.fields.loki.streams import derived_nanos
from tests.cluster.loki_pushes import as_protobuf, push
from tests.logql.queries import STREAM_LABELS
from tests.logql.reference import Line

MS, SECOND = 10**6, 10**9
START_NS = 1_700_000_040 * SECOND
#: Lines and the bounds of queries are on, or very close to, multiples of half a second.
TIMES_NS = [
    START_NS + half * 500 * MS + distance
    for half in range(13)
    for distance in (-1_500_000, -MS, -1, 0, 1, 400_000, MS, 123 * MS)
]
_LEVELS = {"info": "info", "warning": "warn", "error": "error", "": "unknown"}
_PUSHED_LEVELS = ["warning", "error", "loud", "", "", ""]
_FIELDS = {
    "level": list(_LEVELS),
    "service": ["api", "api", "API", "billing", ""],
    "host": STREAM_LABELS["host"],
    "msg": ["timeout", "Timeout in prod", "order #7 paid"],
    "status": [200, 200, 500, "500", 404.5, "none", ""],
    "took": ["250ms", "1.5s", "2m", "3s", "soon", ""],
    "size": ["1KB", "1KiB", "12B", 2000, ""],
    "client": ["10.0.0.1", "10.0.0.12", "110.0.0.1", "2001:db8::1", "", ""],
    "user.name": ["Zoë", "a/b", 'say "hi"', ""],
}


def produce_lines(address, random, topic, partition, formats):
    """Produce lines, of which some have their own nanoseconds."""
    lines = []
    with Producer(bootstrap_servers=address) as producer:
        for time_ns in random.sample(TIMES_NS, 70):
            time_ms, nanos = time_ns // MS, random.choice([0, 0, random.randrange(1, MS)])
            seconds = datetime.fromtimestamp(time_ms // 1000, UTC)
            time = f"{seconds:%Y-%m-%dT%H:%M:%S}.{time_ms % 1000:03}{nanos:06}Z"
            text, labels = _random_line(random, formats, {"time": time})
            metadata = _chosen(random, {"trace_id": ["t1", "t2", ""], "env": ["prod", "", ""]})
            headers = {name.replace("_", "."): value for name, value in metadata.items()}
            sent = producer.send(topic, text, None, headers, partition, time_ms).result()
            nanos = nanos or derived_nanos(topic, partition, sent.offset)
            lines.append(Line(time_ms * MS + nanos, text, labels | {"topic": topic}, metadata))
    return lines


def push_lines(address, random, tenant):
    """Push one line for each of ``TIMES_NS``."""
    lines, streams = [], []
    for time_ns in random.sample(TIMES_NS, len(TIMES_NS)):
        text, labels = _random_line(random, ["json", "logfmt", "text"], {})
        pushed = _chosen(random, {name: STREAM_LABELS[name] for name in ("env", "host")})
        pushed |= _chosen(random, {"hostname": ["node-1", "", ""], "severity": _PUSHED_LEVELS})
        if service := random.choice(["api", "api", "billing", ""]):
            pushed[random.choice(["app", "service_name"])] = service
        metadata = _chosen(random, {"trace_id": ["t1", "t2", ""], "status": ["200", "", "", ""]})
        metadata |= _chosen(random, {"lvl": _PUSHED_LEVELS})
        levels = [pushed.get("severity"), metadata.get("lvl")]
        known = (_LEVELS[level] for level in levels if level in _LEVELS)
        labels = pushed | {
            "topic": f"logs.{tenant}",
            "service_name": service or "unknown_service",
            "detected_level": next(known, labels["detected_level"]),
        }
        if host := pushed.get("host", pushed.get("hostname")):
            labels["host"] = host
        else:
            metadata |= _chosen(random, {"host": STREAM_LABELS["host"]})
        streams.append((pushed, [(time_ns, text, metadata)]))
        replaceable = frozenset({"topic", "host"}.intersection(labels).difference(pushed))
        lines.append(Line(time_ns, text, labels, metadata, replaceable))
    headers = {"Content-Type": "application/x-protobuf", "X-Scope-OrgID": tenant}
    assert push(address, as_protobuf(*streams), headers) == (204, "")
    return lines


def _random_line(random, formats, first_fields):
    """Return the text of a line, and the labels that its fields determine."""
    fields = first_fields | _chosen(random, _FIELDS)
    match random.choice(formats):
        case "json":
            nested = {"user": {"name": fields.pop("user.name", None)}, "codes": [200, 500]}
            is_ascii = random.random() < 0.5
            text = json.dumps(fields | nested, separators=(",", ":"), ensure_ascii=is_ascii)
        case "logfmt":
            text = " ".join(
                f"{name}={json.dumps(value) if ' ' in str(value) else value}"
                for name, value in fields.items()
            )
        case _:
            message = fields["msg"].replace("out", random.choice(["out", "\x1b[31mout\x1b[0m"]))
            end = f"after 503 ms from {fields.get('client', 'nowhere')}"
            text, fields = " ".join([*first_fields.values(), message, end]), {}
    labels = {
        "service_name": fields.get("service", "unknown_service"),
        "detected_level": _LEVELS[fields.get("level", "")],
    }
    return text, labels | ({"host": fields["host"]} if "host" in fields else {})


def _chosen(random, choices):
    return {name: value for name, values in choices.items() if (value := random.choice(values))}
