"""A pod that returns with another address is found as soon as its name resolves to that address."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.programs import installed

pytestmark = pytest.mark.full

ISOLATED = ["unshare", "--net", "--mount", "--propagation", "private"]
# Half of the time that gRPC needs by default, and many times the time that is needed here.
PATIENCE_S = 13.0


def test_clients_and_nodes_find_a_broker_that_moved_or_was_missing(tmp_path: Path) -> None:
    for name, package in (("unshare", "util-linux"), ("mount", "mount"), ("ip", "iproute2")):
        installed(name, package)
    hosts = tmp_path / "hosts"
    hosts.write_text("127.0.0.1 localhost\n")
    own = f"mount --bind '{hosts}' /etc/hosts && ip link set lo up"
    if subprocess.run([*ISOLATED, "sh", "-c", own], capture_output=True, check=False).returncode:
        pytest.skip("this user may not create network and mount namespaces")
    program = f"{own} && exec '{sys.executable}' -m tests.cluster.moved_names"
    done = subprocess.run(
        [*ISOLATED, "sh", "-c", program], capture_output=True, text=True, timeout=110, check=False
    )
    assert done.returncode == 0, done.stderr
    found = json.loads(done.stdout.splitlines()[-1])
    late = {who: seconds for who, seconds in found.items() if seconds > PATIENCE_S}
    assert len(found) == 9
    assert not late, found
