"""The syslog ports under more input than the node can store."""

import asyncio
import socket
from contextlib import ExitStack, asynccontextmanager
from types import SimpleNamespace

from prometheus_client import CollectorRegistry

from millstream_server.logs.ingestion.syslog.connection import SyslogConnection
from millstream_server.logs.ingestion.syslog.reports import SyslogReports
from millstream_server.logs.ingestion.syslog.traces import TraceJoiner
from millstream_server.logs.ingestion.syslog.udp import fitting_messages
from millstream_server.runtime.transport.client_tasks import start_client_task, yield_time_slice
from millstream_server.runtime.transport.connection_limiter import ConnectionLimiter
from tests.fakes.time_budget import ManualBudget
from tests.waiting import until

# More than the event loop of an overloaded node reads at once, and less than a socket holds.
BACKLOG = [(b"<14>%d" % number).ljust(127, b".") for number in range(400)]


class RecordingIntake:
    """Keeps the batches of all senders. Storing a message takes 4 µs."""

    def __init__(self, budget):
        self.reports = SyslogReports(CollectorRegistry())
        self.batches = []
        self._budget = budget

    def now_ms(self):
        return 0

    def new_joiner(self):
        return TraceJoiner(1024)

    def caller_at(self, peer):
        return SimpleNamespace(account=SimpleNamespace(connect=lambda _: None))

    def disconnected(self, peer):
        pass

    async def store_batch(self, caller, take, joiner, *, is_quiet):
        texts, _ = take(10_000, 1 << 20)
        if texts:
            self.batches.append(texts)
            self._budget.spend(0.004 * len(texts))
            await yield_time_slice()
        return bool(texts)


@asynccontextmanager
async def backlogged_senders(budget, count):
    """Serve senders that have written ``BACKLOG`` and closed their connections. Yields the intake
    and the tasks of the connections, which have not begun."""
    intake = RecordingIntake(budget)
    connections = []

    def new_connection():
        limiter = ConnectionLimiter(print)
        return SyslogConnection(intake, budget, None, limiter, connections.append, print)

    with ExitStack() as stack:
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
        for _ in range(count):
            with socket.create_connection(listener.getsockname()) as sender:
                sender.sendall(b"\n".join(BACKLOG) + b"\n")
            accepted, _ = listener.accept()
            await asyncio.get_running_loop().connect_accepted_socket(new_connection, accepted)
        tasks = [start_client_task(budget.new_share(), each.serve()) for each in connections]
        yield intake, tasks
        await asyncio.gather(*tasks)


async def test_an_overloaded_node_stores_a_backlog_in_large_batches_up_to_its_end():
    budget = ManualBudget()
    stop = budget.keep_busy()
    async with backlogged_senders(budget, 1) as (intake, _):
        pass
    stop()
    assert intake.batches == [BACKLOG]


async def test_a_light_client_does_not_wait_for_a_batch_of_every_backlogged_sender():
    budget = ManualBudget()
    stop = budget.keep_busy()
    async with backlogged_senders(budget, 50) as (intake, _):
        stop()

        async def request():
            for _ in range(5):
                budget.spend(0.1)
                await yield_time_slice()
            return len(intake.batches)

        light = start_client_task(budget.new_share(), request())
        await until(light.done)
    assert light.result() < 5
    assert len(intake.batches) == 50


def test_a_udp_sender_holds_at_most_as_much_as_remains_free():
    texts = [b"a" * 872, b"b" * 872, b"c" * 872]  # 1,000 bytes each in memory
    assert fitting_messages(texts, free_bytes=5_000, held_bytes=0) == texts
    assert fitting_messages(texts, free_bytes=4_999, held_bytes=0) == texts[:2]
    assert fitting_messages(texts, free_bytes=5_000, held_bytes=4_001) == []


def test_a_datagram_that_does_not_fit_leaves_the_space_to_smaller_ones():
    assert fitting_messages([b"a" * 2_000, b"b"], free_bytes=1_000, held_bytes=0) == [b"b"]
