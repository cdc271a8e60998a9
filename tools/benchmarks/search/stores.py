"""Gives a version of Millstream and VictoriaLogs the same interface, for one workload."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple, Protocol

from millstream import Admin, NewTopic, search_counts
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.request_cost.versions import CHECKOUT, Version
from tools.benchmarks.search.lines import Lines
from tools.benchmarks.search.loading import send
from tools.benchmarks.search.nodes import new_topic, running_node, wait_for_merges, wait_for_sealing
from tools.benchmarks.search.questions import Question, ask
from tools.benchmarks.search.results import Answer
from tools.benchmarks.search.victoria_logs import VictoriaLogs, running_victoria_logs
from tools.benchmarks.search.workloads import Workload

MILLSTREAM = "Millstream"
VICTORIA_LOGS = "VictoriaLogs"

_WARM_UP_LINES = 100


class LogStore(Protocol):
    """A running server. Its methods raise BenchmarkError if a request fails."""

    #: The title of its column in the report.
    name: str
    data_folder: Path

    @property
    def pid(self) -> int:
        """The ID of the server's main process."""

    def send(self) -> None:
        """Send the workload's lines. Searches find them afterwards."""

    def settle(self) -> None:
        """Wait until the server has finished its work in the background."""

    def restart(self) -> None:
        """Restart the server, which empties its caches."""

    def warm_up(self) -> None:
        """Start the processes that searches need, without reading the workload's lines."""

    def true_answer(self, question: Question) -> Answer | None:
        """Return the answer that this store must give, or None if it cannot run the search."""

    def ask(self, question: Question) -> Answer:
        """Run a search."""


class MillstreamStore:
    """One node with all roles."""

    def __init__(self, version: Version, node: EmbeddedNode, workload: Workload) -> None:
        self.name = MILLSTREAM if version == CHECKOUT else version.name
        self.node = node
        self.data_folder = node.folder / "data"
        self._version = version
        self._workload = workload

    @property
    def pid(self) -> int:
        return self.node.pid

    def create_topics(self, *, is_sealed: bool) -> None:
        """Create the workload's topics and parsers."""
        config = {} if is_sealed else {"seal.enable": "false"}
        with Admin(bootstrap_servers=self.node.address) as admin:
            admin.create_topics([NewTopic(name, 0, 0, config) for name in self._workload.topics])
            admin.wait_for_topics(self._workload.topics)
            if self._workload.parsers and self._version == CHECKOUT:
                admin.apply_parsers(self._workload.parsers)

    def send(self) -> None:
        self._workload.send_to_millstream(self._version, self.node.address)

    def settle(self) -> None:
        wait_for_sealing(self.data_folder, self.node.admin_port, tail_bytes=0)

    def restart(self) -> None:
        self.node.stop()
        self.node.start()

    def warm_up(self) -> None:
        address = self.node.address
        topic = new_topic(address, "warm-up")
        send(address, topic, Lines(_WARM_UP_LINES))
        search_counts(topic, "status=200", by="level", bootstrap_servers=address)

    def true_answer(self, question: Question) -> Answer | None:
        return question.answer

    def ask(self, question: Question) -> Answer:
        return ask(self.node.address, "@logs", question)


class VictoriaLogsStore:
    """One process of VictoriaLogs."""

    def __init__(self, server: VictoriaLogs, workload: Workload) -> None:
        self.name = VICTORIA_LOGS
        self.data_folder = server.data_folder
        self._server = server
        self._workload = workload

    @property
    def pid(self) -> int:
        return self._server.pid

    def send(self) -> None:
        self._workload.send_to_victoria_logs(self._server)
        self._server.flush()

    def settle(self) -> None:
        wait_for_merges(self.data_folder)

    def restart(self) -> None:
        self._server.stop()
        self._server.start()

    def warm_up(self) -> None:
        """The server has no workers."""

    def true_answer(self, question: Question) -> Answer | None:
        if question.logsql is None:
            return None
        return question.answer if question.logsql_answer is None else question.logsql_answer

    def ask(self, question: Question) -> Answer:
        assert question.logsql is not None
        return question.result.from_victoria_logs(self._server.rows, question.logsql)


class Rivals(NamedTuple):
    """The stores that this checkout is compared with."""

    baseline: Version | None
    #: The path of the binary.
    victoria_logs: str | None

    @property
    def versions(self) -> list[Version]:
        """The versions of Millstream to run, with this checkout first."""
        return [CHECKOUT, self.baseline] if self.baseline else [CHECKOUT]


@contextmanager
def running_millstream(
    version: Version, workload: Workload, *, is_sealed: bool
) -> Iterator[MillstreamStore]:
    """Run a node with default settings, and create the workload's topics."""
    program = None if version == CHECKOUT else version.command()
    with running_node(program=program, **workload.settings) as node:
        store = MillstreamStore(version, node, workload)
        store.create_topics(is_sealed=is_sealed)
        yield store


@contextmanager
def running_stores(
    rivals: Rivals, workload: Workload, *, is_sealed: bool
) -> Iterator[list[LogStore]]:
    """Run this checkout and its rivals, without any lines."""
    with ExitStack() as stack:
        stores: list[LogStore] = [
            stack.enter_context(running_millstream(version, workload, is_sealed=is_sealed))
            for version in rivals.versions
        ]
        if rivals.victoria_logs:
            server = stack.enter_context(running_victoria_logs(rivals.victoria_logs))
            stores.append(VictoriaLogsStore(server, workload))
        yield stores
