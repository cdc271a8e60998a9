"""Keeps the servers as busy as a small team does, from threads."""

import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from functools import partial
from http.client import HTTPConnection
from itertools import cycle, islice
from random import Random

from millstream import Admin, AlertDestination, Producer, QueueConsumer
from tests.fakes.webhook import Webhook
from tools.benchmarks.search.nodes import new_topic
from tools.benchmarks.search.pushes import LOKI_PATH, PEER_LOKI_PATH, Push, post
from tools.benchmarks.search.stores import MILLSTREAM, VICTORIA_LOGS
from tools.benchmarks.search.victoria_logs import VictoriaLogs
from tools.benchmarks.server.clock import DAY_MS, MINUTE_MS
from tools.benchmarks.server.features import ALERTS, DESTINATION, POLICIES
from tools.benchmarks.server.searches import PeerSearches, searches_of
from tools.benchmarks.server.servers import Servers
from tools.benchmarks.server.traffic import LineSource, Traffic

_SENDERS_MAX = 50
# Each program has one sender, and the busiest programs share the remaining senders.
_BUSY_PROGRAMS = 10
_RUN_MS_MAX = 30 * DAY_MS
_TIMEOUT_S = 60
_REFRESH_S = 30
_EVALUATION_S = 5
_RULE_WINDOW_MS = 5 * MINUTE_MS


class Load:
    """Clients that run until ``stack`` is closed. Their errors are added to ``failures``."""

    def __init__(self, servers: Servers, stack: ExitStack, failures: list[str]) -> None:
        self._servers = servers
        self._stack = stack
        self._failures = failures
        #: The duration of each push so far, by the column of its server.
        self.pushes_s: dict[str, list[float]] = {name: [] for name in servers.pids}
        #: The size of the lines of each push so far.
        self.pushed_bytes: list[int] = []

    def start(self, traffic: Traffic) -> None:
        """Create the policies and the rules, and start the senders and a queue's clients."""
        node, peer, _ = self._servers
        webhook = self._stack.enter_context(Webhook())
        with Admin(bootstrap_servers=node.address) as admin:
            admin.apply_policies(POLICIES)
            self._start_senders(traffic)
            destination = AlertDestination(DESTINATION, "webhook", webhook.url)
            admin.apply_alerts([alert.rule for alert in ALERTS], [destination])
        if peer:
            self._repeat(partial(self._evaluate_rules, peer), _EVALUATION_S)
        self._start_queue(node.address)

    def open_dashboards(self) -> None:
        """Load the Overview of each server, now and at the console's pace."""
        for column in self._servers.pids:
            self._repeat(partial(self._refresh, column), _REFRESH_S)

    def _refresh(self, column: str) -> None:
        searches_of(self._servers, self._servers.clock.now_ms())[column].overview()

    def _evaluate_rules(self, peer: VictoriaLogs) -> None:
        searches = PeerSearches(peer, self._servers.clock.now_ms())
        for alert in ALERTS:
            searches.rows(_RULE_WINDOW_MS, alert.logsql)

    def _start_senders(self, traffic: Traffic) -> None:
        """Each sender pushes once a second: one line, and its share of the remaining rate."""
        start_ms = self._servers.clock.now_ms()
        source = traffic.source(range(start_ms, start_ms + _RUN_MS_MAX))
        ranked = sorted(range(len(source.shares)), key=source.shares.__getitem__, reverse=True)
        count = min(_SENDERS_MAX, traffic.rate)
        programs = [*ranked, *islice(cycle(ranked[:_BUSY_PROGRAMS]), count)][:count]
        shares = [source.shares[program] / programs.count(program) for program in programs]
        for number, (program, share) in enumerate(zip(programs, shares, strict=True)):
            rate = 1 + (traffic.rate - count) * share / sum(shares)
            self._start_sender(traffic, source, program, rate, Random(number))

    def _start_sender(
        self, traffic: Traffic, source: LineSource, program: int, rate: float, random: Random
    ) -> None:
        node, peer, clock = self._servers
        post_to_node = self._connect(MILLSTREAM, node.address, LOKI_PATH)
        post_to_peer = self._connect(VICTORIA_LOGS, peer.address, PEER_LOKI_PATH) if peer else None
        pod = source.write(program, clock.now_ms())[0].pod

        def send() -> None:
            now_ms = clock.now_ms()
            lines = [source.write(program, now_ms) for _ in range(int(rate + random.random()))]
            push = traffic.agents.encoded([entry._replace(pod=pod) for entry, _ in lines])
            post_to_node(push)
            self.pushed_bytes.append(sum(len(entry.text.encode()) + 1 for entry, _ in lines))
            if post_to_peer:
                post_to_peer(push.without_tenant())

        self._repeat(send, 1, delay_s=random.random())

    def _connect(self, column: str, address: str, path: str) -> Callable[[Push], None]:
        connection = self._stack.enter_context(closing(HTTPConnection(address, timeout=_TIMEOUT_S)))

        def timed_post(push: Push) -> None:
            begin_s = time.monotonic()
            post(connection, path, push)
            self.pushes_s[column].append(time.monotonic() - begin_s)

        return timed_post

    def _start_queue(self, address: str) -> None:
        topic = new_topic(address, "jobs", partitions=1)
        producer = self._stack.enter_context(Producer(bootstrap_servers=address))
        queue = self._stack.enter_context(
            QueueConsumer(topic, group="workers", bootstrap_servers=address)
        )

        def run_job() -> None:
            producer.send(topic, "resize a picture")
            for job in queue.receive(10, timeout=1):
                job.accept()

        self._repeat(run_job, 1)

    def _repeat(self, work: Callable[[], None], period_s: float, delay_s: float = 0) -> None:
        stopping = threading.Event()

        def run() -> None:
            due_s = time.monotonic() + delay_s
            while not stopping.wait(due_s - time.monotonic()):
                try:
                    work()
                except Exception as error:  # noqa: BLE001 - the report lists it
                    self._failures.append(f"a client failed: {error!r}")
                due_s = max(due_s + period_s, time.monotonic())

        thread = threading.Thread(target=run)
        thread.start()
        self._stack.callback(thread.join)
        self._stack.callback(stopping.set)
