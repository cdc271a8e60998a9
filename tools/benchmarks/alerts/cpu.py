"""Measures the CPU time that one hundred rules add to a broker and the workers that scan.

The node receives 1,000 lines a second in batches of five, and seals them. Its topics already have
more lines than a window holds. The sealing worker does not depend on the rules, and merges files in
bursts, so it is shown apart.
"""

import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import cycle, islice
from pathlib import Path
from threading import Event

import grpc

from millstream import Producer
from millstream.v1 import alert_service_pb2 as pb
from millstream.v1.alert_service_pb2_grpc import AlertServiceStub
from millstream.v1.search_service_pb2 import SearchCounting, SearchRequest
from millstream.v1.search_service_pb2_grpc import SearchServiceStub
from tests.cluster import scraping
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.process_status import cpu_seconds, descendants, pss_megabytes
from tests.cluster.request_cost.versions import BenchmarkError
from tests.waiting import wait_until
from tools.benchmarks.alerts.rules import FIRING_QUERY, WINDOW_MS, hundred_rules
from tools.benchmarks.report import Report
from tools.benchmarks.search.lines import DAY_MS, Lines
from tools.benchmarks.search.nodes import SEALING_TIMEOUT_S, new_topic, running_node
from tools.benchmarks.search.timing import cpu_seconds_with_workers
from tools.figures import integer, progress

_TOPICS = [f"logs.app-{number}" for number in range(10)]
_BATCH_LINES = 5
_STORED_MS = WINDOW_MS + 60_000
_PROCESSORS_MAX = 0.2
_LOADING_S_MAX = 5
# The worker that helps to load exits, and takes its CPU time out of the total.
_SPARE_EXIT_S = 25
# A window ends during the outage, so that the rules do not wait for one after loading.
_DOWN_S = 10
_TIMEOUT_S = 300
_SECONDS = integer("SECONDS", 20)
# A larger backlog is left from the stored lines.
_BACKLOG_BYTES = 8 << 20
_RECONNECT_AT_ONCE = [(f"grpc.{kind}_reconnect_backoff_ms", 100) for kind in ("initial", "max")]
_DECIDED = (pb.ALERT_STATE_OK, pb.ALERT_STATE_FIRING)


def measure(report: Report) -> None:
    """Measure with an interval of ten seconds, and with the default interval."""
    runs = {"every 10 s": {"alerts_interval_ms": 10_000}, "default interval": {}}
    rules = hundred_rules("logs.*")
    for number, (column, settings) in enumerate(runs.items()):
        with (
            # By default, all topics would be sealed during one measurement and none in the next.
            running_node(log_seal_ms=1000 * _SECONDS, **settings) as node,
            grpc.insecure_channel(node.address) as channel,
        ):
            with _receiving_lines(node):
                added = _measure_rules(report, column, node, channel, rules)
            if settings:
                report.at_most(f"processors for 100 rules, {column}", added, _PROCESSORS_MAX)
            # The searches take much longer than the rules, so the runs share them.
            _check_values(channel, rules[number :: len(runs)])


def measure_loading(report: Report) -> None:
    """Restart a node with the default settings, so that an evaluator without windows or workers
    takes over the rules, as after a failover."""
    request = pb.ApplyAlertsRequest(rules=hundred_rules("logs.*"))
    with (
        running_node() as node,
        grpc.insecure_channel(node.address, _RECONNECT_AT_ONCE) as channel,
        _receiving_lines(node),
    ):
        AlertServiceStub(channel).ApplyAlerts(request, timeout=_TIMEOUT_S)
        _statuses_from_now(channel)
        node.stop()
        time.sleep(_DOWN_S)
        node.start()
        begin_s, begin_cpu_s = time.monotonic(), _cpu_s(node)
        wait_until(lambda: _are_loaded(channel), "the rules' windows", 0.25, _TIMEOUT_S)
        took_s = time.monotonic() - begin_s
        report.at_most("loading 100 rules after a restart, s", took_s, _LOADING_S_MAX)
        report.add("CPU time of the node until the rules are loaded, s", _cpu_s(node) - begin_cpu_s)


def _measure_rules(
    report: Report,
    column: str,
    node: EmbeddedNode,
    channel: grpc.Channel,
    rules: Sequence[pb.AlertRule],
) -> float:
    (without, _), before_mb = _processors(node), _megabytes(node)
    report.add("processors without rules", without, column=column)
    AlertServiceStub(channel).ApplyAlerts(pb.ApplyAlertsRequest(rules=rules), timeout=_TIMEOUT_S)
    begin_s = time.monotonic()
    [name] = [rule.name for rule in rules if rule.query == FIRING_QUERY]
    wait_until(lambda: _statuses(channel)[name].firing, "an alert", 0.25, _TIMEOUT_S)
    report.add("until a new rule that is due fires, s", time.monotonic() - begin_s, column=column)
    _statuses_from_now(channel)
    time.sleep(_SPARE_EXIT_S)
    total, with_sealing = _processors(node)
    report.add("processors with 100 rules", total, column=column)
    report.add("processors for the rules", total - without, column=column)
    report.add("processors with 100 rules and the sealing worker", with_sealing, column=column)
    report.add("added memory, MB", _megabytes(node) - before_mb, column=column)
    return total - without


@contextmanager
def _receiving_lines(node: EmbeddedNode) -> Iterator[None]:
    """Store the lines of the last minutes, and then send one line for each millisecond."""
    for topic in _TOPICS:
        new_topic(node.address, topic, integer("PARTITIONS", 0))
    log = Lines(DAY_MS, _STORED_MS)
    log.end_ms = log.start_ms + DAY_MS
    is_live, must_stop = Event(), Event()

    def send() -> None:
        lines, topics = iter(log), cycle(_TOPICS)
        with Producer(bootstrap_servers=node.address, linger_ms=2) as producer:
            while not must_stop.is_set():
                topic, batch = next(topics), list(islice(lines, _BATCH_LINES))
                if (early_s := batch[-1][0] / 1000 - time.time()) > 0:
                    is_live.set()
                    time.sleep(early_s)
                for time_ms, value in batch:
                    producer.produce(topic, value, timestamp=time_ms)

    with ThreadPoolExecutor(1) as pool:
        sending = pool.submit(send)
        try:
            wait_until(lambda: is_live.is_set() or sending.done(), "stored lines", 0.2, _TIMEOUT_S)
            wait_until(
                lambda: _backlog_bytes(node) < _BACKLOG_BYTES, "sealing", 1, SEALING_TIMEOUT_S
            )
            yield
        finally:
            must_stop.set()
            sending.result()


def _backlog_bytes(node: EmbeddedNode) -> float:
    return sum(scraping.values(node.admin_port, "millstream_seal_backlog_bytes"))


def _processors(node: EmbeddedNode) -> tuple[float, float]:
    """Return the processors that a node uses without its sealing worker, and with it."""
    begin_s, own_s, all_s = time.monotonic(), _cpu_s(node), cpu_seconds_with_workers(node.pid)
    time.sleep(_SECONDS)
    took_s = time.monotonic() - begin_s
    return (_cpu_s(node) - own_s) / took_s, (cpu_seconds_with_workers(node.pid) - all_s) / took_s


def _cpu_s(node: EmbeddedNode) -> float:
    """Return the CPU time of the broker and of the workers that scan, which outlive a run."""
    total_s = cpu_seconds(node.pid)
    for pid in descendants(node.pid):
        with suppress(OSError):  # The sealing worker has exited.
            if "millstream_server.search.worker" in Path(f"/proc/{pid}/cmdline").read_text():
                total_s += cpu_seconds(pid)
    return total_s


def _megabytes(node: EmbeddedNode) -> float:
    return sum(map(pss_megabytes, [node.pid, *descendants(node.pid)]))


def _statuses(channel: grpc.Channel) -> dict[str, pb.AlertStatus]:
    stub = AlertServiceStub(channel)
    listed = stub.ListAlerts(pb.ListAlertsRequest(), timeout=_TIMEOUT_S, wait_for_ready=True)
    return {alert.rule.name: alert.status for alert in listed.alerts}


def _are_loaded(channel: grpc.Channel) -> bool:
    """True once every rule has decided a complete window."""
    statuses = _statuses(channel).values()
    return all(status.evaluated_ms and not status.error for status in statuses)


def _statuses_from_now(channel: grpc.Channel) -> dict[str, pb.AlertStatus]:
    """Wait until every rule has been evaluated again."""
    now_ms, statuses = time.time_ns() // 10**6, {}

    def pending() -> list[tuple[str, pb.AlertStatus]]:
        statuses.update(_statuses(channel))
        return [
            (name, status)
            for name, status in statuses.items()
            if status.state not in _DECIDED or status.evaluated_ms < now_ms or status.error
        ]

    wait_until(lambda: not pending(), lambda: f"the rules {pending()[:3]}", 0.5, _TIMEOUT_S)
    return statuses


def _check_values(channel: grpc.Channel, rules: Sequence[pb.AlertRule]) -> None:
    """Compare the value of each threshold with a search. No service may seem silent."""
    progress("comparing the rules' values with searches")
    statuses = _statuses_from_now(channel)
    for rule in rules:
        status = statuses[rule.name]
        if rule.kind == pb.ALERT_KIND_SILENCE and status.state != pb.ALERT_STATE_OK:
            raise BenchmarkError(f"{rule.name} reports silence")
        if rule.kind != pb.ALERT_KIND_THRESHOLD:
            continue
        request = SearchRequest(
            topics=rule.topics,
            query=rule.query,
            since=str(status.evaluated_ms - WINDOW_MS),
            until=str(status.evaluated_ms),
            count=SearchCounting(fields=rule.group_by, statistics=rule.statistic.split()),
        )
        values = [
            count.statistics[0].value if rule.statistic else count.count
            for response in SearchServiceStub(channel).Search(request, timeout=_TIMEOUT_S)
            for count in response.counts
        ]
        if status.value != (expected := max(values, default=0)):
            raise BenchmarkError(f"{rule.name} has the value {status.value}, not {expected}")
