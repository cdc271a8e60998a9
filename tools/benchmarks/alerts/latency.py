"""Measures the seconds from sending a line to its notification, on three nodes with all roles.

The nodes have the default settings. The time includes the producer's own failover. It ends when the
webhook has received the notification and Alertmanager has forwarded it.
"""

import itertools
import shutil
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from millstream_server.alerts.evaluator.config import AlertConfig
from tests.cluster.alerting import Alerting, alerting_cluster
from tests.cluster.request_cost.versions import BenchmarkError
from tools.benchmarks.report import Report

_LIMIT_S = 15
_INTERVAL_S = AlertConfig().interval_ms / 1000
#: The fault, and whether the evaluator also leads the quorum and the logs.
_SCENARIOS = {
    "healthy": ("", False),
    "evaluator killed": ("killed", False),
    "evaluator frozen": ("frozen", False),
    "evaluator, Raft leader and log leader killed": ("killed", True),
    "evaluator, Raft leader and log leader frozen": ("frozen", True),
}
#: When the line is sent and when the node fails, as fractions of the interval after a tick.
_PHASES = (0.02, 0.02), (0.5, 0.5), (0.02, 0.98)


def measure(report: Report) -> None:
    """Run each scenario in each phase. The limit applies to the slowest notification."""
    if not shutil.which("prometheus-alertmanager"):
        raise BenchmarkError("the part latency needs Debian's package prometheus-alertmanager")
    services = itertools.pairwise(f"service-{number}" for number in itertools.count())
    with tempfile.TemporaryDirectory() as folder, alerting_cluster(Path(folder)) as alerting:
        alerting.cause("service-0", "firing")
        alerting.wait_for("service-0", "firing")
        for name, scenario in _SCENARIOS.items():
            runs = [_run(alerting, scenario, phase, *next(services)) for phase in _PHASES]
            for status in ("firing", "resolved"):
                report.add(f"{name}, s", *(run[status] for run in runs), column=f"until {status}")
            slowest_s = max(max(run.values()) for run in runs)
            report.at_most(f"slowest notification, {name}, s", slowest_s, _LIMIT_S)


def _run(
    alerting: Alerting,
    scenario: tuple[str, bool],
    phase: tuple[float, float],
    ending: str,
    starting: str,
) -> dict[str, float]:
    """Resolve the alert of one service, and fire that of another. Returns the seconds by status."""
    (fault, leads_everything), (sent_at, fails_at) = scenario, phase
    evaluator = alerting.place_evaluator(leads_everything)
    changes = {"firing": starting, "resolved": ending}
    # A whole interval passes first, in which a new evaluator catches up.
    time.sleep(_INTERVAL_S + (sent_at * _INTERVAL_S - time.time()) % _INTERVAL_S)
    with ExitStack() as stack:
        if fault and fails_at == sent_at:
            stack.enter_context(alerting.outage(evaluator, fault))
        sent_s = time.monotonic()
        for status, service in changes.items():
            alerting.cause(service, status)
        if fault and fails_at > sent_at:
            time.sleep((fails_at - sent_at) * _INTERVAL_S)
            stack.enter_context(alerting.outage(evaluator, fault))
        return {
            status: max(request.time_s for request in alerting.wait_for(service, status)) - sent_s
            for status, service in changes.items()
        }
