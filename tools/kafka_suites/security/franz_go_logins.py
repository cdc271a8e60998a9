"""franz-go logs in with each SASL mechanism, produces a record, and consumes it in a group."""

import shutil
from pathlib import Path

from tests.kafka.clients import commands
from tools.benchmarks.peers.install import program, run
from tools.kafka_suites.franz_go import MODULE, FranzGo
from tools.kafka_suites.security.checks import USER, attempt, node_with_user, summary


class FranzGoLogins:
    version = FranzGo.version
    why_left_out = FranzGo.why_left_out

    def run(self, programs: Path, folder: Path) -> dict[str, int]:
        """Raises NotInstalledError."""
        folder.mkdir(parents=True)
        shutil.copy(Path(__file__).with_name("login.go"), folder)
        (folder / "go.mod").write_text(f"module login\nrequire {MODULE} v{self.version}\n")
        run([program("go"), "build", "-C", str(folder), "-mod=mod", "-o", "login", "."])
        with node_with_user(folder) as (secured, by_mechanism):
            command = [folder / "login", secured.cluster.kafka_bootstrap, USER]
            return summary(
                attempt(mechanism, commands.run, [*command, mechanism], secret.encode())
                for mechanism, secret in by_mechanism.items()
            )
