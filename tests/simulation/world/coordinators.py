"""Coordinators of the simulated cluster: production's classes, wired as in a node."""

from functools import partial

from prometheus_client import CollectorRegistry

from millstream_server.cluster.clock.cluster_clock import ClusterClock
from millstream_server.cluster.groups.group_front import GroupFront
from millstream_server.cluster.metadata_plane import NodeRegistration
from millstream_server.cluster.serving.metadata_servicer import MetadataServicer
from millstream_server.cluster.session.view import ClusterView
from millstream_server.node.coordinator_app import CoordinatorApp
from millstream_server.runtime.rpc.table import CallTable
from tests.simulation.world.nodes import Machine
from tests.simulation.world.process import Process
from tests.simulation.world.server import SimServer


class CoordinatorMachine(Machine):
    """A coordinator of groups and transactions. It keeps no state on disk."""

    app: CoordinatorApp

    def forget(self) -> None:
        """See ``Machine``."""
        self.__dict__.pop("app", None)
        self.stopping = False

    async def start(self, process: Process) -> None:
        """See ``Machine``."""
        world = self.world
        identity = self.identity(process, "coordinator")
        dial = partial(self.dial, process)
        server = SimServer(world.network, process)
        server.add_insecure_port(self.address)
        clock = ClusterClock(process)
        view = ClusterView(
            identity,
            world.voters,
            clock=clock,
            random=process.random,
            config=world.settings.cluster,
            history=self.known_history(),
            registration=NodeRegistration(),
            dial=dial,
        )
        public = MetadataServicer(view, world.settings.cluster)
        app = CoordinatorApp(
            world.settings.coordinator,
            identity,
            cluster=view,
            clock=clock,
            random=process.random,
            metrics=CollectorRegistry(),
            dial=dial,
        )
        front = GroupFront(view, self.node_id, world.settings.cluster, local=app.calls, dial=dial)
        table = CallTable(server)  # type: ignore[arg-type]
        public.register(table)
        front.register(table)
        app.register(table)
        self.serve_transactions(process, view, table, app.transactions.calls)
        self.serve_queues(process, view, table, app)
        self.app, self._view, self._public = app, view, public
        self._front, self._server = front, server
        await server.start()
        await view.start()
        await app.start()
        self.start_kafka(process, identity, view, coordinator=app)

    async def stop_roles(self) -> None:
        """See ``Machine``."""
        self.stopping = True
        await self.app.stop()
        await self._front.stop()
        await self.stop_queues()
        self.stop_kafka()
        await self.stop_transactions()
        self._public.stop()
        await self._view.stop()
        await self._server.stop(1.0)

    @property
    def serves(self) -> bool:
        """True if the coordinator is running."""
        return self.running and "app" in self.__dict__
