"""Runs the node and VictoriaLogs on the stores in a folder."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import grpc

from millstream import Admin
from millstream.v1.search_service_pb2 import SearchRequest
from millstream.v1.search_service_pb2_grpc import SearchServiceStub
from millstream_server.runtime.network.ports import ReservedPorts
from tests.cluster.embedded_node import EmbeddedNode
from tests.waiting import wait_until
from tools.benchmarks.search.stores import MILLSTREAM, VICTORIA_LOGS
from tools.benchmarks.search.victoria_logs import VictoriaLogs
from tools.benchmarks.server.clock import DAY_MS, MINUTE_MS, ShiftedClock

RETENTION_MS = 30 * DAY_MS


class Servers(NamedTuple):
    """The running servers, and the node's clock."""

    node: EmbeddedNode
    peer: VictoriaLogs | None
    clock: ShiftedClock

    @property
    def pids(self) -> dict[str, int]:
        """The main process of each server, by its column in the report."""
        return {MILLSTREAM: self.node.pid} | ({VICTORIA_LOGS: self.peer.pid} if self.peer else {})

    def accept_clock(self, *, keep_ages: bool = False) -> None:
        """Wait until the cluster follows its clock, and confirm the jump. Otherwise, retention and
        eviction would ignore it."""
        wait_until(self._follows_clock, "the cluster's new time", 0.3)
        with Admin(bootstrap_servers=self.node.address) as admin:
            while admin.accept_clock(keep_ages=keep_ages):
                pass

    def _follows_clock(self) -> bool:
        request = SearchRequest(topics=["@logs"], since="1s", limit=0)
        with grpc.insecure_channel(self.node.address) as channel:
            *_, response = SearchServiceStub(channel).Search(request)
        return abs(response.progress.since_ms - self.clock.now_ms()) < MINUTE_MS


@contextmanager
def running_servers(
    folder: Path, peer_binary: str | None, time_ms: int, **settings: Any
) -> Iterator[Servers]:
    """Run the servers. The node has an archive, and its clock starts at ``time_ms``."""
    for name in ("archive", "peer"):
        (folder / name).mkdir(parents=True, exist_ok=True)
    clock = ShiftedClock(folder / "clock")
    clock.set(time_ms)
    node = EmbeddedNode(
        folder,
        program=clock.program,
        console_enable=True,
        log_retention_ms=RETENTION_MS,
        archive_url=(folder / "archive").as_uri(),
        **settings,
    )
    with ReservedPorts() as ports, ExitStack() as stack:
        stack.callback(node.stop)
        node.start()
        peer = None
        if peer_binary:
            [port] = ports.take_all([0])
            # The peer runs on the machine's clock, and must not remove the lines of a kept store.
            peer = VictoriaLogs(peer_binary, port, folder / "peer", "-retentionPeriod=10y")
            stack.callback(peer.stop)
            peer.start()
        servers = Servers(node, peer, clock)
        servers.accept_clock(keep_ages=True)  # The time of a kept store has stood still.
        yield servers
