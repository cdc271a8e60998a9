"""Millstream: three metadata nodes, three brokers, one coordinator."""

from contextlib import ExitStack
from pathlib import Path

from millstream_server.local_cluster.supervisor import LocalCluster
from tools.benchmarks.peers.servers.kafka import KafkaServers
from tools.benchmarks.peers.servers.peer import NODES, Servers
from tools.figures import commit


class MillstreamServers(Servers):
    """Clients name a broker by its id."""

    coordinators = 1

    def __init__(self, programs: Path, folder: Path) -> None:
        super().__init__(programs, folder)
        self._stack = ExitStack()
        self._cluster: LocalCluster

    @classmethod
    def install(cls, programs: Path) -> str:
        return commit()

    def start(self) -> None:
        cluster = self.millstream.cluster(NODES, metadata=NODES, coordinators=self.coordinators)
        self._cluster = self._stack.enter_context(cluster)
        self.connection["bootstrap"] = self._cluster.bootstrap_servers

    def sessions(self) -> dict[str, int]:
        nodes = self._cluster.plan.nodes
        return {str(node.node_id): self._cluster.pid(node.name) or 0 for node in nodes}

    def restart_ended(self) -> None:
        for name in self._cluster.ended():
            self._cluster.restart(name)
        self._cluster.wait_ready()

    def stop(self) -> None:
        self._stack.close()
        self._ports.close()


class MillstreamKafkaServers(MillstreamServers):
    """Millstream's servers, for clients that use Kafka's protocol."""

    packages = KafkaServers.packages

    def start(self) -> None:
        super().start()
        self.connection["bootstrap"] = self._cluster.kafka_bootstrap
        self.connection["topic_configs"] = {"flush.mode": "page_cache"}

    def sync_writes(self) -> None:
        self.connection["topic_configs"] = {"flush.mode": "fsync"}
