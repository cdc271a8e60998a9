"""A local cluster in which all traffic of nodes and clients goes through proxies."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Any
from uuid import uuid4

from millstream_server.local_cluster.plan import NodePlan, plan_cluster, port_count
from millstream_server.local_cluster.supervisor import LocalCluster
from millstream_server.runtime.network.ports import ReservedPorts
from tools.campaigns.faults.links import LOOPBACK, LinkProxies


class ProxiedCluster:
    """A context manager. ``cluster`` controls the processes, and ``links`` controls the proxies."""

    def __init__(
        self,
        folder: Path,
        random: Random,
        *,
        metadata: int = 3,
        brokers: int = 3,
        coordinators: int = 1,
        config: Mapping[str, Any] | None = None,
        data_folder: Callable[[NodePlan], Path | None] = lambda node: None,
        clients: Callable[[], Mapping[int, str]] = dict,
        own_config: Callable[[str], Mapping[str, str]] = lambda name: {},
    ) -> None:
        """``data_folder`` returns a node's data folder, or None for the default. ``clients``
        returns the names of the client processes whose links can have their own rules.
        ``own_config`` returns further settings for the node with a name."""
        reserved = ReservedPorts()
        plan = plan_cluster(
            folder,
            reserved.take_all([0] * port_count(metadata, brokers, coordinators)),
            cluster_id=str(uuid4()),
            metadata=metadata,
            brokers=brokers,
            coordinators=coordinators,
            config=config,
        )
        self.cluster = LocalCluster(plan, ports=reserved)
        self._clients = clients
        self._own_config = own_config
        self.links = LinkProxies(random, self._names_by_pid)
        nodes = tuple(self.behind_proxy(node, data_folder(node)) for node in plan.nodes)
        self.cluster.plan = replace(plan, nodes=nodes)

    def behind_proxy(self, node: NodePlan, data_folder: Path | None = None) -> NodePlan:
        """Add a proxy for a node, and return the node with the settings that it needs for that."""
        # All of 127.0.0.0/8 is loopback. Each node listens on its own address there, and advertises
        # the address of its proxy.
        self.links.add(node.name, node.port, _behind(node.node_id), node.port)
        config = {
            **node.config,
            **self._own_config(node.name),
            "listeners": f"{_behind(node.node_id)}:{node.port}",
            "advertised.listeners": node.address,
            "data.dir": str(data_folder or node.config["data.dir"]),
        }
        return replace(node, config=config)

    @property
    def names(self) -> list[str]:
        """All nodes."""
        return [node.name for node in self.cluster.plan.nodes]

    def __enter__(self) -> "ProxiedCluster":
        self.links.start()
        self.cluster.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.links.clear()
        self.cluster.stop()
        self.links.close()

    def _names_by_pid(self) -> dict[int, str]:
        pids = dict(self._clients())
        for name in self.names:
            pid = self.cluster.pid(name)
            if pid is not None and self.cluster.is_running(name):
                pids[pid] = name
        return pids


def _behind(node_id: int) -> str:
    return LOOPBACK.removesuffix("1") + str(100 + node_id)
