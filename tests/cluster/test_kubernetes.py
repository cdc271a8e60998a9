"""Runs the Helm chart as Kubernetes does, with isolated pods, probes, Services and an upgrade.

The Kustomize files need no run of their own, because ``make check`` compares them with the chart.
"""

import json
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from millstream_server.local_cluster.process import NodeProcess
from tests.cluster.kubelet import cgroup
from tests.cluster.kubelet.cases import CASES
from tests.programs import installed

ISOLATED = ["/usr/bin/env", "unshare", "--net", "--mount", "--propagation", "private"]
PATIENCE_S = 900

pytestmark = [pytest.mark.full, pytest.mark.slow, pytest.mark.timeout(PATIENCE_S + 60)]


def namespaces_are_allowed() -> bool:
    """True if a process may create its own network, mount and PID namespaces."""
    command = "ip link add trial type bridge"
    trial = [*ISOLATED, "--pid", "--fork", "--mount-proc", "/bin/sh", "-c", command]
    return subprocess.run(trial, capture_output=True, check=False).returncode == 0


def play(command: list[str], folder: Path) -> list[str]:
    """Run a program that must succeed, and return the last lines of its output."""
    installed("helm")
    story = NodeProcess(command, folder / "story.log", outlive_parent=False)
    story.start()
    try:
        ended = story.wait(PATIENCE_S)
    finally:
        story.kill()
    lines = story.log_tail(200)
    assert ended, "\n".join(lines)
    assert story.exit_code == 0, "\n".join(lines)
    return lines


@pytest.mark.parametrize(
    ("values", "families"),
    [
        ("single", "ipv4"),
        ("single", "ipv6"),
        ("combined", "ipv4"),
        ("combined-secure", "ipv6"),
        ("separate-secure", "ipv6-first"),
    ],
)
def test_a_cluster_forms_and_loses_nothing_while_all_its_pods_are_replaced(
    values: str, families: str, tmp_path: Path
) -> None:
    command = [sys.executable, "-m", "tests.cluster.kubelet", values, str(tmp_path)]
    if namespaces_are_allowed():
        command = [*ISOLATED, *command, families if socket.has_dualstack_ipv6() else "ipv4"]
    else:
        command.append("loopback")
    assert json.loads(play(command, tmp_path)[-1])["acknowledged"] > 0


@pytest.mark.parametrize("case", CASES)
def test_a_release_survives_an_incident(case: str, tmp_path: Path) -> None:
    if not (namespaces_are_allowed() and cgroup.mount_point()):
        pytest.skip("needs network and mount namespaces, and cgroup v2")
    module = "tests.cluster.kubelet.cases"
    play([*ISOLATED, sys.executable, "-m", module, case, str(tmp_path)], tmp_path)
