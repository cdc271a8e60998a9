"""The templates of generated queries, each with its meaning in plain Python. Comparing with these
needs no second template engine, and ``tests/conformance`` compares the real one with Go's."""

import re
from collections import defaultdict
from datetime import UTC, datetime


class TemplateError(Exception):
    """A template fails for a line."""


def _whole(text):
    return int(float(text)) if re.fullmatch(r"[\d.]+", text) else 0


def _thousand_by_status(labels, _):
    if not _whole(labels["status"]):
        raise TemplateError
    return str(1000 // _whole(labels["status"]))


def _severity(labels, _):
    if labels["level"] == "error" or _whole(labels["status"]) >= 500:
        return "error"
    return "warning" if labels["env"] and labels["host"] != "web-1" else "info"


def _clock(_, line):
    return f"{datetime.fromtimestamp(line.time_ns // 10**9, UTC):%M:%S}.{line.time_ns % 10**9:09}"


#: Each function receives the labels and the line.
INFALLIBLE = {
    "{{.status}}": lambda labels, _: labels["status"],
    "{{ .service_name }}": lambda labels, _: labels["service_name"],
    "{{.msg}} in {{.env}}": lambda labels, _: f"{labels['msg']} in {labels['env']}",
    "status={{.trace_id}} took=2s": lambda labels, _: f"status={labels['trace_id']} took=2s",
    '{"status":"{{.host}}"}': lambda labels, _: f'{{"status":"{labels["host"]}"}}',
    "time {{- .missing -}} out": lambda labels, _: "timeout",
    "{{ __line__ | lower }}": lambda _, line: line.text.lower(),
    '{{ __timestamp__ | date "04:05.000000000" }}': _clock,
    '{{ .host | default "none" | upper }}': lambda labels, _: (labels["host"] or "none").upper(),
    "{{ with .env }}{{ trunc 4 . }}{{ else }}api{{ end }}": (
        lambda labels, _: labels["env"][:4] or "api"
    ),
    '{{ regexReplaceAll "^(.)..$" .status "${1}00" }}': (
        lambda labels, _: re.sub("^(.)..$", r"\g<1>00", labels["status"])
    ),
    '{{ $name := .user_name }}{{ printf "%-5s|%s" $name (alignRight 3 .topic) }}': (
        lambda labels, _: f"{labels['user_name']:5}|{labels['topic'][-3:]:>3}"
    ),
    '{{ if or (eq .level "error") (ge (int .status) 500) }}error'
    '{{ else if and .env (not (eq .host "web-1")) }}warning{{ else }}info{{ end }}': _severity,
}
FALLIBLE = {"{{ div 1000 .status }}": _thousand_by_status}


def rendered(template, labels, line):
    """Return the output of one of these templates. Raises TemplateError."""
    return (INFALLIBLE | FALLIBLE)[template](defaultdict(str, labels), line)
