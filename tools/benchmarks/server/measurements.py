"""Measures the CPU time and the memory of the servers, and checks their answers."""

import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from millstream import Admin
from millstream_server.alerts.decisions.status import AWAITS_FIELD, DOUBTFUL
from tests.cluster import scraping
from tests.cluster.process_status import pss_megabytes, written_bytes
from tools.benchmarks.report import Report
from tools.benchmarks.search.goals import add_ratio
from tools.benchmarks.search.nodes import folder_bytes
from tools.benchmarks.search.stores import MILLSTREAM, VICTORIA_LOGS
from tools.benchmarks.search.timing import cpu_seconds_with_workers
from tools.benchmarks.search.usage import sampled_usage
from tools.benchmarks.server.ageing import AgedStore
from tools.benchmarks.server.clock import DAY_MS
from tools.benchmarks.server.load import Load
from tools.benchmarks.server.searches import searches_of
from tools.benchmarks.server.servers import Servers
from tools.benchmarks.server.traffic import FLEET
from tools.figures import progress

_MEMORY_MB_MAX = 600
# These rules are evaluated, but the traffic has no lines for them.
_HARMLESS_ERRORS = ("", DOUBTFUL, AWAITS_FIELD)
# A new worker prepares itself in its first pause.
_WORKER_START_S = 4
_SCREEN = "the first screen: lines and histogram, CPU s"
_FIELDS = "the fields of the last hour, CPU s"
_OVERVIEW = "the Overview of the last hour, CPU s"
_STEADY = "processors in steady use"
_TIMES_PEER_MAX = {_OVERVIEW: 1.5, _FIELDS: 1.5, _SCREEN: 3, _STEADY: 3}


class Measurements:
    """Adds figures to ``report``, and wrong answers and failing rules to ``failures``."""

    def __init__(self, servers: Servers, report: Report, failures: list[str]) -> None:
        self._servers = servers
        self._report = report
        self._failures = failures

    def at_rest(self, seconds: float) -> None:
        """Measure the disk use, and the servers without any client."""
        node, peer, _ = self._servers
        for name in ("data", "archive"):
            self._add(f"{name} folder, MB", folder_bytes(node.folder / name) / 1e6)
        if peer:
            self._add("data folder, MB", folder_bytes(peer.data_folder) / 1e6, VICTORIA_LOGS)
        time.sleep(seconds / 2)
        with self.memory("when idle"):
            self._processors("processors when idle", seconds / 2)

    def searches(self, store: AgedStore) -> None:
        """Run each search once, so that none finds its own result in a cache."""
        truth = store.facts.totals(is_generated=store.traffic.corpus == FLEET)
        for column, searches in searches_of(self._servers, store.facts.end_ms).items():
            pid = self._servers.pids[column]
            searches.warm_up()
            time.sleep(_WORKER_START_S)
            for name, run in {
                _SCREEN: searches.first_screen,
                _FIELDS: searches.fields,
                _OVERVIEW: searches.overview,
                "the usage of a week, CPU s": searches.usage,
                "a rare phrase in a month, CPU s": searches.phrase,
                "a short word in a month, CPU s": searches.short_word,
            }.items():
                before_s = cpu_seconds_with_workers(pid)
                totals = run()
                self._add(name, cpu_seconds_with_workers(pid) - before_s, column)
                self._failures.extend(
                    f"{column}, {run.__name__}: {key} is {found} instead of {truth[key]}"
                    for key, found in totals.items()
                    if key in truth and found != truth[key]
                )

    def steady(self, load: Load, seconds: float) -> None:
        """Measure the servers under a load that has already started."""
        for durations_s in load.pushes_s.values():
            durations_s.clear()
        load.pushed_bytes.clear()
        pids = self._servers.pids
        before_bytes = {column: written_bytes(pid) for column, pid in pids.items()}
        before_requests = self._archive_requests()
        self._processors(_STEADY, seconds)
        received_bytes = max(1, sum(load.pushed_bytes))
        for column, pid in pids.items():
            new_bytes = written_bytes(pid) - before_bytes[column]
            self._add("bytes written per byte of lines", new_bytes / received_bytes, column)
        new_requests = self._archive_requests() - before_requests
        days = seconds * 1000 / DAY_MS
        self._add("archive requests per day", new_requests.total() / days)
        for operation, count in new_requests.most_common():
            self._add(f"archive requests per day, {operation.upper()}", count / days)
        for column, durations_s in load.pushes_s.items():
            ordered_s = sorted(durations_s)
            self._add("pushes per second", len(ordered_s) / seconds, column)
            for rank in (50, 99) if ordered_s else ():
                self._add(
                    f"a push, p{rank}, ms", 1000 * ordered_s[len(ordered_s) * rank // 100], column
                )

    def rules(self) -> None:
        """Count the alert rules in each state. Every rule must have been evaluated."""
        with Admin(bootstrap_servers=self._servers.node.address) as admin:
            rules = admin.list_alerts()
            for finding in admin.describe_health().findings:
                progress(f"health: {finding.text}")
        for state, count in sorted(Counter(rule.state for rule in rules).items()):
            self._add(f"rules that are {state}", count)
        self._failures.extend(
            f"rule {rule.name} is {rule.state}: {rule.error or rule.delivery_error}"
            for rule in rules
            if rule.error not in _HARMLESS_ERRORS or rule.delivery_error
        )

    @contextmanager
    def memory(self, phase: str) -> Iterator[None]:
        """Measure the peak of each server's processes together during a block."""
        with ExitStack() as stack:
            usages = {
                column: stack.enter_context(sampled_usage(pid, pss_megabytes))
                for column, pid in self._servers.pids.items()
            }
            yield
        for column, usage in usages.items():
            limit = _MEMORY_MB_MAX if column == MILLSTREAM else None
            self._report.add(
                f"memory {phase}, MB", usage.peak_megabytes, column=column, at_most=limit
            )

    def _archive_requests(self) -> Counter[str]:
        """Return the requests so far, by operation."""
        return Counter(
            {
                sample.labels["operation"]: int(sample.value)
                for sample in scraping.samples(self._servers.node.admin_port)
                if sample.name == "millstream_archive_requests_total"
            }
        )

    def _processors(self, name: str, seconds: float) -> None:
        pids = self._servers.pids
        before_s = {column: cpu_seconds_with_workers(pid) for column, pid in pids.items()}
        time.sleep(seconds)
        for column, pid in pids.items():
            self._add(name, (cpu_seconds_with_workers(pid) - before_s[column]) / seconds, column)

    def _add(self, name: str, value: float, column: str = MILLSTREAM) -> None:
        """The peer's figure must follow the node's, and completes the goal for their ratio."""
        self._report.add(name, value, column=column)
        if column == VICTORIA_LOGS and name in _TIMES_PEER_MAX:
            add_ratio(self._report, VICTORIA_LOGS, name, _TIMES_PEER_MAX[name])
