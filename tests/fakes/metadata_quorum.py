"""Metadata nodes with the production consensus in one process: real files, gRPC and elections."""

import asyncio
import random
from pathlib import Path

import grpc
from prometheus_client import CollectorRegistry

from millstream_raft.joining.disk_recovery import RecoveryPoint
from millstream_raft.raft_config import RaftConfig
from millstream_raft.storage.directory import format_node, format_non_voting
from millstream_server.cluster.clock.cluster_clock import ClusterClock
from millstream_server.cluster.config import ClusterConfig
from millstream_server.cluster.metadata_plane import NodeRegistration
from millstream_server.cluster.session.view import ClusterView
from millstream_server.metadata.app import MetadataApp, quorum_on_disk
from millstream_server.metadata.config import MetadataConfig
from millstream_server.node.files.data_folder import FolderIdentity
from millstream_server.node.quorum.joining import keep_asking_for_admission
from millstream_server.runtime.network.channels import dial_plaintext
from millstream_server.runtime.rpc.grpc_server import make_server
from millstream_server.runtime.rpc.table import CallTable
from millstream_server.runtime.system.production import SystemClock, SystemFiles
from tests.fakes.metadata_cluster import CLUSTER_ID, identity
from tests.fakes.raft_cluster import stop_node

# The process may pause for a moment, which must not cause an election.
PATIENT = RaftConfig(
    election_timeout_min_ms=1_000, election_timeout_max_ms=2_000, leader_fallback_ms=3_000
)


class Quorum:
    """Metadata nodes in this process, each with its own port and folder."""

    def __init__(self, folder: Path, size: int) -> None:
        self._folder = folder
        self._servers: dict[int, grpc.aio.Server] = {}
        self.apps: dict[int, MetadataApp] = {}
        self._asking: dict[int, asyncio.Task[None]] = {}
        self._ports = {}
        for node_id in range(1, size + 1):
            server = make_server()
            self._ports[node_id] = server.add_insecure_port("127.0.0.1:0")
            self._servers[node_id] = server
            format_node(self._path(node_id), CLUSTER_ID, node_id, range(1, size + 1), SystemFiles())
        self.voters = tuple((node, f"127.0.0.1:{port}") for node, port in self._ports.items())

    def _path(self, node_id: int) -> str:
        return str(self._folder / str(node_id))

    async def start(self, node_id: int, metadata_version_max: int = 0) -> None:
        server = self._servers.get(node_id)
        if server is None:
            server = self._servers[node_id] = make_server()
            server.add_insecure_port(f"127.0.0.1:{self._ports[node_id]}")
        config = MetadataConfig(voters=self.voters, metadata_version_max=metadata_version_max)
        own = identity(node_id, self._ports[node_id], {"metadata"}, bytes([node_id]) * 16)
        chance = random.Random(node_id)
        app = MetadataApp(
            config,
            own,
            quorum_on_disk(
                config,
                own,
                self._path(node_id),
                PATIENT,
                clock=SystemClock(),
                files=SystemFiles(),
                random=chance,
            ),
            clock=SystemClock(),
            random=chance,
            metrics=CollectorRegistry(),
        )
        self.apps[node_id] = app
        await app.open()
        app.register(CallTable(server))
        await server.start()
        owner = FolderIdentity(CLUSTER_ID, node_id)
        asking = keep_asking_for_admission(app.consensus, owner, dial_plaintext, stop_node)
        self._asking[node_id] = asyncio.create_task(asking)
        await app.start()

    async def stop(self, node_id: int) -> None:
        self._asking.pop(node_id).cancel()
        await self.apps.pop(node_id).stop()
        await self._servers.pop(node_id).stop(None)

    def prepare(self, node_id: int, *, joins: bool = True) -> str:
        """Format a further node, for this quorum or for one of its own. Returns its address."""
        self._servers[node_id] = make_server()
        self._ports[node_id] = self._servers[node_id].add_insecure_port("127.0.0.1:0")
        path, files = self._path(node_id), SystemFiles()
        if joins:
            point = RecoveryPoint(leader_id=1, term=1, index=2)
            format_non_voting(path, CLUSTER_ID, node_id, dict(self.voters), files, point)
        else:
            format_node(path, CLUSTER_ID, node_id, [node_id], files)
        return f"127.0.0.1:{self._ports[node_id]}"

    def active(self) -> int | None:
        return next((key for key, app in self.apps.items() if app.controller.is_active), None)

    def view(self, node_id: int = 50, beside: int = 0) -> ClusterView:
        """The view of a broker, which shares the process of the metadata node ``beside``."""
        return ClusterView(
            identity(beside or node_id, self._ports.get(beside, 1), {"broker"}, b"v" * 16),
            self.voters,
            clock=ClusterClock(SystemClock()),
            random=random.Random(node_id),
            config=ClusterConfig(reconnect_ms_min=20),
            registration=NodeRegistration(directory_id=b"d" * 16),
        )
