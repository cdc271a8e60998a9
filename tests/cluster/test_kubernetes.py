"""Runs the Helm chart as Kubernetes does, with isolated pods, probes, Services and an upgrade.

The Kustomize files need no run of their own, because ``make check`` compares them with the chart.
"""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from millstream_server.local_cluster.process import NodeProcess
from tests.programs import installed

pytestmark = pytest.mark.full

ISOLATED = ["/usr/bin/env", "unshare", "--net", "--mount", "--propagation", "private"]
PATIENCE_S = 900


def namespaces_are_allowed() -> bool:
    """True if a process may create its own network, mount and PID namespaces."""
    command = "ip link add trial type bridge"
    trial = [*ISOLATED, "--pid", "--fork", "--mount-proc", "/bin/sh", "-c", command]
    return subprocess.run(trial, capture_output=True, check=False).returncode == 0


@pytest.mark.slow
@pytest.mark.timeout(PATIENCE_S + 60)
@pytest.mark.parametrize("values", ["single", "combined", "combined-secure", "separate-secure"])
def test_a_cluster_forms_and_loses_nothing_while_all_its_pods_are_replaced(
    values: str, tmp_path: Path
) -> None:
    installed("helm")
    command = [sys.executable, "-m", "tests.cluster.kubelet", values, str(tmp_path)]
    command = [*ISOLATED, *command] if namespaces_are_allowed() else [*command, "--loopback"]
    story = NodeProcess(command, tmp_path / "story.log", outlive_parent=False)
    story.start()
    try:
        ended = story.wait(PATIENCE_S)
    finally:
        story.kill()
    log = "\n".join(story.log_tail(200))
    assert ended, log
    assert story.exit_code == 0, log
    assert json.loads(story.log_tail(1)[0])["acknowledged"] > 0
