"""Keeps the rolling update of a Kubernetes StatefulSet from stopping a second pod.

With the policy ``Parallel``, Kubernetes before 1.37 replaces the highest outdated pod as soon as
all higher pods are ready, whatever the state of the lower ones. An updated node therefore reports
that it is ready only when that next step is safe. It serves its partitions in the meantime.

A node that restarts outside of an update finds no outdated pod, and does not wait.

No node precedes the first pod of an update. The chart therefore runs this module in a hook, with
the admin port and the highest pod of each StatefulSet as arguments.
"""

import asyncio
import re
import sys
from collections.abc import Sequence
from typing import NamedTuple

import structlog

from millstream_server.node.config import NodeConfig
from millstream_server.runtime.monitoring.admin_server import REVISION_HEADER
from millstream_server.runtime.network.addresses import split_address

_POD_HOST = re.compile(r"([^.]+)-([0-9]+)(\..+)")
_PAUSE_S = 1.0
# The timeout of the chart's probes.
_TIMEOUT_S = 5.0
_log = structlog.get_logger()


class PodState(NamedTuple):
    """The result of a readiness probe."""

    host: str
    is_ready: bool
    #: Empty for a node before 0.7.0.
    revision: str = ""


def lower_hosts(host: str) -> list[str]:
    """Return the hosts of the pods with lower ordinals, in the order of an update. Raises
    ValueError unless the host has the form ``NAME-ORDINAL.SERVICE``."""
    if not (match := _POD_HOST.fullmatch(host)):
        raise ValueError(f"{host} is not the DNS name of a StatefulSet's pod")
    return [f"{match[1]}-{ordinal}{match[3]}" for ordinal in reversed(range(int(match[2])))]


def update_obstacles(revision: str | None, lower_pods: Sequence[PodState]) -> list[str]:
    """Return the unready pods that Kubernetes would ignore when it stops the next ready pod.
    Without a revision, every pod counts as outdated."""
    for position, pod in enumerate(lower_pods):
        if not pod.is_ready:  # Kubernetes replaces this pod or waits for it.
            break
        if pod.revision != revision:
            return [each.host for each in lower_pods[position:] if not each.is_ready]
    return []


async def wait_until_update_may_continue(config: NodeConfig) -> None:
    """Wait for as long as this node's readiness would let Kubernetes stop a second pod."""
    try:
        hosts = lower_hosts(split_address(config.node_address)[0])
        if not config.admin_listener:
            raise ValueError("admin.listener is not set")
    except ValueError as error:
        _log.warning("statefulset.revision has no effect", reason=str(error))
        return
    port = split_address(config.admin_listener)[1]
    reported: list[str] = []
    while len(hosts) > 1:
        pods = await asyncio.gather(*(probe(host, port) for host in hosts))
        if not (obstacles := update_obstacles(config.statefulset_revision, pods)):
            return
        if obstacles != reported:
            _log.warning(
                "delaying readiness, so that the update stops no pod while others are not ready",
                unready=obstacles,
                action="wait for these pods, or delete them if they need the update to recover",
            )
            reported = obstacles
        await asyncio.sleep(_PAUSE_S)


async def check_first_step(highest_host: str, port: int) -> str | None:
    """Return the reason why an update of all pods may not begin, or None."""
    hosts = [highest_host, *lower_hosts(highest_host)]
    pods = await asyncio.gather(*(probe(host, port) for host in hosts))
    if obstacles := update_obstacles(None, pods):
        return (
            f"This change could stop {highest_host} while other pods are not ready: "
            f"{', '.join(obstacles)}. Wait for them, and try again. If they need other values to "
            "recover, upgrade with those values and maintenance.holdUpdate=true, which stops no "
            "pod. If Helm then reports another operation in progress, first roll back to the "
            "deployed revision with --no-hooks, which changes nothing."
        )
    return None


async def probe(host: str, port: int) -> PodState:
    """Ask a node's admin port whether the node is ready."""
    try:
        async with asyncio.timeout(_TIMEOUT_S):
            reader, writer = await asyncio.open_connection(host, port)
            try:
                writer.write(b"GET /readyz HTTP/1.0\r\n\r\n")
                head = await reader.readuntil(b"\r\n\r\n")
            finally:
                writer.close()
    except OSError, EOFError, asyncio.LimitOverrunError:
        return PodState(host, is_ready=False)
    revision = re.search(rb"(?i)\r\n%b: *(\S+)" % REVISION_HEADER, head)
    is_ready = head.split()[1:2] == [b"200"]
    return PodState(host, is_ready, revision[1].decode(errors="replace") if revision else "")


if __name__ == "__main__":
    _reasons = [asyncio.run(check_first_step(host, int(sys.argv[1]))) for host in sys.argv[2:]]
    sys.exit("\n".join(filter(None, _reasons)) or None)
