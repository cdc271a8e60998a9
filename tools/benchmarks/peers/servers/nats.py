"""NATS: three servers with JetStream."""

import os
from pathlib import Path

from tools.benchmarks.peers.install import program, run
from tools.benchmarks.peers.servers.peer import NODES, Servers

# Later versions need a newer Go than many machines have.
_VERSION = "2.14.3"


class NatsServers(Servers):
    """Clients name a server by the name in its configuration."""

    packages = ("nats-py",)

    @classmethod
    def install(cls, programs: Path) -> str:
        server = programs / "nats-server"
        if not server.exists():
            source = f"github.com/nats-io/nats-server/v2@v{_VERSION}"
            run([program("go"), "install", source], {**os.environ, "GOBIN": str(programs)})
        # A reused folder may contain a different version.
        return f"NATS {run([str(server), '--version']).rpartition('v')[2].strip()}"

    def start(self) -> None:
        self._clients, self._routes = self.ports(NODES), self.ports(NODES)
        self._start("2m")
        self.connection["urls"] = [f"nats://127.0.0.1:{port}" for port in self._clients]

    def sync_writes(self) -> None:
        """Restart with empty folders, because NATS sets the sync interval only per server."""
        for process in self._processes.values():
            process.kill()
        self._start("always")

    def _start(self, sync_interval: str) -> None:
        routes = ", ".join(f"nats://127.0.0.1:{port}" for port in self._routes)
        for number, port in enumerate(self._clients):
            name = f"server-{number}"
            data = self.folder / f"{name}-{sync_interval}"
            config = self.folder / f"{name}.conf"
            config.write_text(
                f'server_name: {name}\nlisten: "127.0.0.1:{port}"\n'
                f'jetstream {{ store_dir: "{data}", sync_interval: {sync_interval} }}\n'
                f'cluster {{ name: bench, listen: "127.0.0.1:{self._routes[number]}",'
                f" routes: [{routes}] }}\n"
            )
            self.launch(name, [str(self.programs / "nats-server"), "-c", str(config)])
        for number, port in enumerate(self._clients):
            self.wait_for_port(f"server-{number}", port)
