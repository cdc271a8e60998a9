"""Pods of the people who use the cluster: clients and commands, in the same namespace or outside
Kubernetes."""

import sys
from collections.abc import Mapping, Sequence

from tests.cluster.kubelet.manifests import Pod


def application(
    name: str, command: Sequence[str], environment: Mapping[str, str], *, outside: bool = False
) -> Pod:
    """A pod with one container that runs a command; it says nothing about links, as most do."""
    container = {
        "name": "application",
        "command": list(command),
        "env": [{"name": key, "value": value} for key, value in environment.items()],
    }
    return Pod(
        name=name,
        labels={"app": name},
        subdomain="",
        grace_s=90,
        volumes={},
        spec={"containers": [container]},
        outside=outside,
    )


def python(module: str, *arguments: str) -> list[str]:
    """A command that runs a module of the tests."""
    return [sys.executable, "-m", module, *arguments]
