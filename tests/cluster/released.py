"""Runs a released version from the git history as processes beside those of this tree.

A node runs the source that a link in its folder points to, so a restart can change its version.
"""

import compileall
import io
import json
import os
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from millstream_server.local_cluster.plan import ClusterPlan, NodePlan

_ROOT = Path(__file__).resolve().parents[2]
_SOURCES = ("client_sdk/python", "services", "metadata_raft", "protos/python")
# Older versions have no protos/python, and git rejects a path that does not exist.
_PACKED = (*_SOURCES[:-1], "protos")
_LINK = "source"


def unpack_release(folder: Path, commit: str) -> Path:
    """Extract the source of a release below ``folder``, and return its path. Skips the test if the
    clone does not have the commit."""
    packed = subprocess.run(
        ["git", "archive", commit, *_PACKED], cwd=_ROOT, capture_output=True, check=False
    )
    if packed.returncode:
        pytest.skip(f"git cannot show the release {commit}: {packed.stderr.decode().strip()}")
    release = folder / "release"
    with tarfile.open(fileobj=io.BytesIO(packed.stdout)) as archive:
        archive.extractall(release)
    # Otherwise all nodes, which start at the same time, would compile the same modules.
    compileall.compile_dir(release, quiet=1)
    return release


def run_version(node: NodePlan, source: Path = _ROOT) -> None:
    """Select the source that the node runs from its next start. The default is this tree."""
    link = node.folder / _LINK
    link.unlink(missing_ok=True)
    link.symlink_to(source)


def python(source: Path) -> list[str]:
    """The interpreter, with the packages of that source."""
    path = os.pathsep.join(str(source / one) for one in _SOURCES)
    return ["/usr/bin/env", f"PYTHONPATH={path}", sys.executable]


def command(node: NodePlan, verb: str = "serve") -> list[str]:
    """The command line of a node, for its currently selected version."""
    program = ["-m", "millstream_server.cli", verb, "--config", str(node.config_path)]
    return [*python(node.folder / _LINK), *program]


@contextmanager
def program(source: Path, servers: str, topic: str) -> Iterator[dict[str, Any]]:
    """Run ``released_client`` with the SDK of that source. The yielded dictionary has the client's
    results after the block."""
    found: dict[str, Any] = {}
    arguments = [str(Path(__file__).with_name("released_client.py")), servers, topic]
    with subprocess.Popen(
        [*python(source), *arguments], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            yield found
            printed, _ = process.communicate()
            found.update(json.loads(printed))
        finally:
            process.kill()


def format_with(source: Path, plan: ClusterPlan) -> None:
    """Create the data folders of a cluster with the ``format`` command of that source."""

    def format_one(node: NodePlan) -> None:
        run_version(node, source)
        subprocess.run(command(node, "format"), capture_output=True, check=True)

    with ThreadPoolExecutor(len(plan.nodes)) as pool:
        list(pool.map(format_one, plan.nodes))
