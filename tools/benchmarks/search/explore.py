"""Measures the requests with which Grafana's Explore fills its first screen, over sealed lines."""

import json
import re
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection
from itertools import islice
from typing import Any
from urllib.parse import urlencode

from tests.cluster.request_cost.versions import BenchmarkError
from tools.benchmarks.report import Report
from tools.benchmarks.search.lines import BUCKET_MS, Lines, count_in
from tools.benchmarks.search.loading import send
from tools.benchmarks.search.nodes import new_topic, running_node, wait_for_sealing
from tools.benchmarks.search.timing import cpu_seconds_with_workers, seconds_of
from tools.figures import progress

_Requests = dict[str, tuple[Callable[[], object], object]]

_PRODUCED, _PUSHED = "produced", "pushed"
_GOAL_MS = 1000
_LIMIT = 1000
_LINES_PER_PUSH = 3000
_NS_PER_MS = 1_000_000
# Grafana chooses about this step for a day.
_STEP_MS = 60_000
_SELECTOR = '{service_name=~".+"}'
_HISTOGRAM = (
    f"sum by (level, detected_level) (count_over_time({_SELECTOR} | drop __error__[{_STEP_MS}ms]))"
)
_HOUR_MS = 3_600_000
_PANEL = 'sum by (path) (count_over_time({service_name="gateway"} | json | status>=500 [1m]))'
_SOURCE = re.compile(r'"service":"(\w+)","host":"([\w-]+)"')
_COMMON_LABELS = ("detected_level", "service_name", "topic")


def measure_explore(megabytes: int, repeat: int, report: Report) -> None:
    """Load a day's lines with a producer and with Loki's API. Raises WrongHitsError."""
    lines = Lines(count_in(megabytes))
    for column in (_PRODUCED, _PUSHED):
        with running_node() as node:
            topic, names = new_topic(node.address, "logs"), list(_COMMON_LABELS)
            progress(f"writing {lines.count:,} {column} lines")
            if column == _PRODUCED:
                send(node.address, topic, lines)
                names.append("host")
            else:
                _push(node.address, lines)
                names += _pod_labels("", "")
            wait_for_sealing(node.folder / "data", node.admin_port)
            requests = _requests(node.address, lines, sorted(names))
            first = _times_ms(requests)
            before_s = cpu_seconds_with_workers(node.pid)
            turns = [_times_ms(requests) for _ in range(repeat)]
            cpu_ms = 1000 * (cpu_seconds_with_workers(node.pid) - before_s) / repeat
            panel_ms = [_panel_ms(node.address, lines) for _ in range(repeat)]
        for name, runs_ms in zip(requests, zip(*turns, strict=True), strict=True):
            report.add(f"Explore, {name}, ms", *runs_ms, column=column)
        report.add("Explore's first screen, ms", *map(sum, turns), column=column, at_most=_GOAL_MS)
        report.add("Explore's first screen with cold workers, ms", sum(first), column=column)
        report.add("Explore's first screen, server CPU, ms", cpu_ms, column=column)
        report.add("Dashboard panel that parses an hour of JSON, ms", *panel_ms, column=column)


def _panel_ms(address: str, lines: Lines) -> float:
    """Measure the count of the gateway's failed requests in the last 60 whole minutes."""
    end_ms = lines.end_ms - lines.end_ms % _STEP_MS
    hour = range(end_ms - _HOUR_MS, end_ms)
    start_ns, end_ns = (hour.start + _STEP_MS) * _NS_PER_MS, end_ms * _NS_PER_MS
    query = urlencode({"query": _PANEL, "start": start_ns, "end": end_ns, "step": "1m"})

    def failures() -> int:
        found = json.loads(_call(address, f"query_range?{query}"))["data"]["result"]
        return sum(int(count) for series in found for _, count in series["values"])

    # Each failed request also has one error line of the shop.
    expected = lines.facts.field_hits(hour.start) - lines.facts.field_hits(hour.stop)
    return 1000 * seconds_of("dashboard panel", failures, expected)


def _times_ms(requests: _Requests) -> list[float]:
    return [1000 * seconds_of(name, *request) for name, request in requests.items()]


def _requests(address: str, lines: Lines, names: list[str]) -> _Requests:
    """Return each request, and its expected result."""

    def get(route: str, **parameters: object) -> Any:
        start_ns, end_ns = lines.start_ms * _NS_PER_MS, (lines.end_ms + _STEP_MS) * _NS_PER_MS
        query = urlencode({"start": start_ns, "end": end_ns, **parameters})
        return json.loads(_call(address, f"{route}?{query}"))["data"]

    def newest_lines() -> int:
        found = get("query_range", query=_SELECTOR, limit=_LIMIT, direction="backward")
        return sum(len(stream["values"]) for stream in found["result"])

    def histogram() -> Counter[tuple[int, str]]:
        counts: Counter[tuple[int, str]] = Counter()
        for series in get("query_range", query=_HISTOGRAM, step=f"{_STEP_MS}ms")["result"]:
            level = series["metric"]["detected_level"].replace("warn", "warning").upper()
            for end_s, count in series["values"]:
                start_ms = round(end_s * 1000) - _STEP_MS
                counts[start_ms - start_ms % BUCKET_MS, level] += int(count)
        return counts

    return {
        "labels": (lambda: get("labels"), names),
        f"{_LIMIT:,} lines": (newest_lines, _LIMIT),
        "histogram": (histogram, lines.facts.histogram),
    }


def _pod_labels(service: str, host: str) -> dict[str, str]:
    return {
        "app": service,
        "container": service,
        "filename": f"/var/log/pods/shop_{host}/{service}/0.log",
        "job": f"shop/{service}",
        "namespace": "shop",
        "pod": host,
        "stream": "stdout",
    }


def _push(address: str, lines: Lines) -> None:
    """Push the lines as an agent in Kubernetes does, with a stream for each pod."""
    records = iter(lines)
    while batch := list(islice(records, _LINES_PER_PUSH)):
        entries = defaultdict(list)
        for index, (time_ms, value) in enumerate(batch, 1):
            line, nanos = value.decode(), index * (_NS_PER_MS - 1) // _LINES_PER_PUSH
            entries[_SOURCE.findall(line)[0]].append([str(time_ms * _NS_PER_MS + nanos), line])
        streams = [{"stream": _pod_labels(*pod), "values": each} for pod, each in entries.items()]
        _call(address, "push", json.dumps({"streams": streams}))


def _call(address: str, route: str, body: str | None = None) -> bytes:
    """Return the body of the response, after any throttling. Raises BenchmarkError."""
    headers = {"Content-Type": "application/json"}
    if body is None:
        headers = {"X-Loki-Response-Encoding-Flags": "categorize-labels"}
    for _ in range(60):
        with closing(HTTPConnection(address, timeout=600)) as connection:
            connection.request("POST" if body else "GET", f"/loki/api/v1/{route}", body, headers)
            response = connection.getresponse()
            content = response.read()
        if response.status in (HTTPStatus.OK, HTTPStatus.NO_CONTENT):
            return content
        if response.status != HTTPStatus.TOO_MANY_REQUESTS:
            break
        time.sleep(1)
    raise BenchmarkError(f"{route}: {response.status} {content.decode()}")
