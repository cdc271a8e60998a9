"""Judges the figures of the part ``store``, by those of grep, VictoriaLogs and the baseline."""

import statistics

from tools.benchmarks.report import Report
from tools.benchmarks.search.labeled_corpus import Sender
from tools.benchmarks.search.questions import TRACE_ID
from tools.benchmarks.search.store import DISK, GREP, LOADING_CPU, LOADING_MEMORY, SEARCH_MEMORY
from tools.benchmarks.search.stores import MILLSTREAM, VICTORIA_LOGS
from tools.benchmarks.search.workloads import JsonWorkload

_MEMORY_MB_MAX = 400
_JSON_DISK_PERCENT_MAX = 18
_TIMES_BASELINE_MAX = 1.15
_DISK_TIMES_PEER_MAX = 1.25
_LOADING_TIMES_PEER_MAX = {Sender.LOKI: 3.5, Sender.OTLP: 5, Sender.SHIP: 3.5}


def add_memory_goals(report: Report) -> None:
    """Add the limits of the node's memory, including its workers."""
    for name in (LOADING_MEMORY, SEARCH_MEMORY):
        report.at_most(name, _median(report, MILLSTREAM, name), _MEMORY_MB_MAX)


def add_json_goals(workload: JsonWorkload, report: Report) -> None:
    """Add the goals for uniform JSON lines."""
    report.at_most(DISK, _median(report, MILLSTREAM, DISK), _JSON_DISK_PERCENT_MAX)
    grep_ms = _median(report, GREP, f"{TRACE_ID}, ms")
    for name, question in workload.questions(0).items():
        if question.times_grep is not None:
            ratio = _median(report, MILLSTREAM, f"{name}, ms") / grep_ms
            report.at_most(f"{name}, times grep's time", ratio, question.times_grep)


def add_peer_goals(sender: Sender, report: Report) -> None:
    """Add the goals for lines that agents send, as multiples of the figures of VictoriaLogs."""
    add_ratio(report, VICTORIA_LOGS, DISK, _DISK_TIMES_PEER_MAX)
    add_ratio(report, VICTORIA_LOGS, LOADING_CPU, _LOADING_TIMES_PEER_MAX[sender])


def add_baseline_goals(baseline: str, report: Report) -> None:
    """Add the goal that no disk use or CPU time is much higher than the baseline's."""
    for name in report.columns[baseline]:
        if name in (DISK, LOADING_CPU) or name.endswith("CPU ms"):
            add_ratio(report, baseline, name, _TIMES_BASELINE_MAX)


def add_ratio(report: Report, rival: str, name: str, limit: float) -> None:
    """Add the goal that a figure is at most ``limit`` times that of a rival."""
    ratio = _median(report, MILLSTREAM, name) / _median(report, rival, name)
    report.at_most(f"{name}, times that of {rival}", ratio, limit)


def _median(report: Report, column: str, name: str) -> float:
    return statistics.median(report.columns[column][name])
