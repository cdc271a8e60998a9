"""Redis: a primary with two replicas, and three Sentinels that promote one when it dies."""

from pathlib import Path

from tools.benchmarks.peers.install import conda_package
from tools.benchmarks.peers.servers.peer import NODES, Servers

# The Sentinels' failure timeout. Its default is 30 s.
_DOWN_AFTER_MS = 5000


class RedisServers(Servers):
    """Clients name a server by its port."""

    packages = ("redis", "hiredis")

    @classmethod
    def install(cls, programs: Path) -> str:
        return f"Redis {conda_package('redis-server', programs)}"

    def start(self) -> None:
        binary = str(self.programs / "bin" / "redis-server")
        ports, sentinels = self.ports(NODES), self.ports(NODES)
        for port in ports:
            data = self.folder / str(port)
            data.mkdir()
            options = {
                "port": port,
                "bind": "127.0.0.1",
                "dir": data,
                "appendonly": "yes",
                "appendfsync": "everysec",
                "save": "",
                "repl-diskless-sync-delay": 0,
            }
            command = [binary]
            for name, value in options.items():
                command += [f"--{name}", str(value)]
            if port != ports[0]:
                command += ["--replicaof", f"127.0.0.1 {ports[0]}"]
            self.launch(str(port), command)
        for port in ports:
            self.wait_for_port(str(port), port)
        for port in sentinels:
            config = self.folder / f"{port}.conf"
            config.write_text(
                f"port {port}\nbind 127.0.0.1\ndir {self.folder}\n"
                f"sentinel monitor bench 127.0.0.1 {ports[0]} 2\n"
                f"sentinel down-after-milliseconds bench {_DOWN_AFTER_MS}\n"
                "sentinel failover-timeout bench 20000\n"
            )
            self.launch(str(port), [binary, str(config), "--sentinel"])
        for port in sentinels:
            self.wait_for_port(str(port), port)
        self.connection.update(servers=ports, sentinels=sentinels)
