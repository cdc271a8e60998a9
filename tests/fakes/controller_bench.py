"""The controller on a consensus that commits immediately, with a manual clock."""

import asyncio
import random

from prometheus_client import CollectorRegistry

from millstream.v1 import metadata_service_pb2 as public
from millstream_metadata.decisions.version import own_report
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_raft.consensus import StateMachine
from millstream_server.metadata.app import MetadataApp
from millstream_server.metadata.config import MetadataConfig
from millstream_server.metadata.node_liveness import NodeSessionStream
from tests.fakes.instant_consensus import InstantConsensus
from tests.fakes.manual_clock import ManualClock
from tests.fakes.metadata_cluster import identity
from tests.waiting import until

OTHER = 2


class FakeProbe:
    """A probe that reports refused connections for the ports in ``refused``."""

    def __init__(self) -> None:
        self.refused: set[int] = set()
        self.tries = asyncio.Event()

    async def is_refused(self, host: str, port: int, timeout_ms: int) -> bool:
        """See ``ReconnectProbe``."""
        self.tries.set()
        return port in self.refused

    async def tried(self, times: int) -> None:
        """Wait for ``times`` more connection attempts."""
        for _ in range(times):
            self.tries.clear()
            await self.tries.wait()


class ControllerBench:
    """Everything that a metadata node runs, except gRPC and Raft."""

    def __init__(self, **config: object) -> None:
        self.clock = ManualClock()
        self.probe = FakeProbe()
        self.registry = CollectorRegistry()
        values: dict[str, object] = {
            "voters": ((1, "127.0.0.1:1"), (OTHER, "127.0.0.1:2")),
            "heartbeat_gather_ms": 0,
            "probe_interval_ms": 1,
            "reconnect_grace_ms": 1,
            "old_nodes_wait_ms": 0,
        }
        values.update(config)
        made: list[InstantConsensus] = []

        def consensus(machine: StateMachine) -> InstantConsensus:
            made.append(InstantConsensus(machine, dict(values["voters"]), node_id=1))
            return made[0]

        self.app = MetadataApp(
            MetadataConfig(**values),  # type: ignore[arg-type]
            identity(1, 1, {"metadata"}, b"m" * 16),
            consensus,
            clock=self.clock,
            random=random.Random(1),
            metrics=self.registry,
            probe=self.probe,
        )
        self.consensus = made[0]
        self.controller, self.liveness = self.app.controller, self.app.liveness

    async def active(self) -> None:
        """Wait until the controller is active."""
        await until(lambda: self.controller.is_active)

    async def register(
        self, node_id: int, **fields: object
    ) -> tuple[NodeSessionStream, pb.Registered]:
        """Register a node, by default with its usual directory id."""
        values: dict[str, object] = {
            "cluster_id": "test-cluster",
            "node_id": node_id,
            "incarnation_id": b"i" * 16,
            "roles": [1],
            "host": "127.0.0.1",
            "port": 9000 + node_id,
            "directory_id": bytes([node_id]) * 16,
            "metadata_versions": own_report(0),
        }
        values.update(fields)
        return await self.liveness.register(pb.Registration(**values))  # type: ignore[arg-type]

    async def live(self, node_id: int) -> NodeSessionStream:
        """Register a node, and unfence it with a heartbeat."""
        stream, registered = await self.register(node_id)
        await self.beat(stream, registered.version)
        return stream

    async def beat(
        self, stream: NodeSessionStream, version: int, **more: bool
    ) -> pb.NodeHeartbeatAck:
        """A heartbeat of a node whose image has this version."""
        return await self.liveness.heartbeat(
            stream,
            pb.NodeHeartbeat(node_epoch=stream.node_epoch, sequence=1, version=version, **more),
        )

    def fenced(self, node_id: int) -> bool:
        """True if a node is fenced."""
        return self.controller.image.nodes[node_id].fenced


def create(name: str) -> pb.ExecuteRequest:
    """Return a request that creates a topic."""
    return pb.ExecuteRequest(create_topic=public.CreateTopicRequest(name=name))
