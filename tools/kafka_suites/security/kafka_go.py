"""The ACL, SCRAM and quota tests of segmentio/kafka-go.

They connect to a fixed port, so they run in a copy of the module in which the node's address
replaces it. Before raising the version, read these tests for other addresses that they dial.
"""

import os
import secrets
import subprocess
from pathlib import Path

from tests.kafka.single_node import single_node
from tools.benchmarks.peers.install import program
from tools.kafka_suites.franz_go import FranzGo, download, read_events, writable_copy
from tools.kafka_suites.security.checks import summary

_TESTS = (
    "TestClientCreateACLs",
    "TestClientDescribeACLs",
    "TestClientDeleteACLs",
    "TestAlterUserScramCredentials",
    "TestDescribeUserScramCredentials",
    "TestClientAlterClientQuotas",
)
_FIXED_CLIENT = 'return newClient(TCP("localhost"))'


class KafkaGo:
    version = "0.4.51"
    why_left_out = FranzGo.why_left_out

    def run(self, programs: Path, folder: Path) -> dict[str, int]:
        """Raises NotInstalledError."""
        module = download("github.com/segmentio/kafka-go", self.version)
        source = writable_copy(module, folder / "source")
        helper = source / "client_test.go"
        before, after = helper.read_text().split(_FIXED_CLIENT)
        options = ["-json", "-count=1", "-vet=off", "-mod=mod", f"-run=^({'|'.join(_TESTS)})$"]
        settings = {
            "authentication_mode": "optional",
            "authorization_mode": "enforce",
            "super_users": "User:ANONYMOUS",
            "cluster_secret_file": str(folder / "cluster.secret"),
        }
        (folder / "cluster.secret").write_text(secrets.token_hex())
        with single_node(folder / "node", **settings) as node:
            helper.write_text(f'{before}return newClient(TCP("{node.kafka_bootstrap}")){after}')
            done = subprocess.run(
                [program("go"), "test", *options, "."],
                cwd=source,
                # The tests pass without doing anything if this variable names an old version.
                env={**os.environ, "KAFKA_VERSION": ""},
                stdout=subprocess.PIPE,
                text=True,
            )
        results, output = read_events(done.stdout.splitlines())
        return summary(
            (name, None if results.get(name) == "pass" else "".join(output[name] or output[""]))
            for name in _TESTS
        )
