"""Runs a local cluster in the foreground, until a signal stops it."""

import signal
import threading
import time
from collections.abc import Callable
from types import FrameType

from millstream_metadata.metadata_version import highest_allowed
from millstream_server.cli.commands.nodes.local.announcement import (
    VERSION_WAIT_S,
    StartAnnouncement,
)
from millstream_server.cli.commands.nodes.local.node_watch import NodeWatch
from millstream_server.cli.commands.nodes.local.secured_folder import SecuredFolder
from millstream_server.cli.invocation.failures import EXIT_OK, CommandError
from millstream_server.cli.invocation.output import Output
from millstream_server.local_cluster import ClusterStartError, LocalCluster
from millstream_server.local_cluster.prometheus import ScrapeTarget
from millstream_server.local_cluster.readiness import metadata_version

_WATCH_PERIOD_S = 0.5
_VERSION_PERIOD_S = 0.05


def run_cluster(
    cluster: LocalCluster,
    output: Output,
    secured: SecuredFolder | None,
    *,
    sample: bool,
    restarts: bool,
) -> int:
    """Run the cluster until SIGINT or SIGTERM, and return the exit code.

    A second signal during the shutdown kills the nodes. SIGUSR1 starts the nodes that are down,
    which happens by itself only with ``restarts``. Raises CommandError if the cluster does not
    start.
    """
    from millstream_server.node.files.data_folder import DataFolderError

    addresses = cluster.bootstrap_servers, str(cluster.plan.folder), cluster.kafka_bootstrap
    announcement = StartAnnouncement(
        output,
        *addresses,
        sample=sample,
        secured=secured,
        has_console=bool(cluster.plan.with_role("broker")[0].config.get("console.enable")),
        targets=[
            ScrapeTarget(node.admin_address, node.label, node.role) for node in cluster.plan.nodes
        ],
        cluster=cluster,
    )
    watch = NodeWatch(cluster, output, restarts=restarts)
    stopping = threading.Event()

    def on_signal(number: int, frame: FrameType | None) -> None:
        if stopping.is_set():
            cluster.kill_all()
        stopping.set()

    previous = {
        number: signal.signal(number, on_signal) for number in (signal.SIGINT, signal.SIGTERM)
    }
    previous[signal.SIGUSR1] = signal.signal(signal.SIGUSR1, lambda *_: watch.ask_for_restart())
    try:
        with output.progress("starting", len(cluster.plan.nodes), "nodes") as progress:
            cluster.start(progress=_until(stopping, lambda ready, total: progress.set(ready)))
        _wait_for_metadata_version(cluster, output, stopping)
        if secured:
            _note_ownerless_rules(cluster, output, secured)
        announcement.ready()
        while not stopping.wait(_WATCH_PERIOD_S):
            watch.check(time.monotonic())
    except _Stopped:
        pass
    except (ClusterStartError, DataFolderError) as error:
        raise CommandError(str(error)) from None
    finally:
        if not stopping.is_set():
            stopping.set()
        output.note("stopping")
        announcement.stopping()
        cluster.stop()
        for number, handler in previous.items():
            signal.signal(number, handler)
    return EXIT_OK


class _Stopped(Exception):
    """A signal arrived while the cluster was starting."""


def _until(
    stopping: threading.Event, progress: Callable[[int, int], None]
) -> Callable[[int, int], None]:
    def step(ready: int, total: int) -> None:
        if stopping.is_set():
            raise _Stopped
        progress(ready, total)

    return step


def _note_ownerless_rules(cluster: LocalCluster, output: Output, secured: SecuredFolder) -> None:
    """The brokers log this warning too, but only to their files."""
    from millstream import Admin
    from millstream_server.cli.commands.alerts.adoption import note_ownerless

    with Admin.from_config(secured.admin_settings(cluster.bootstrap_servers)) as admin:
        note_ownerless(output, admin)


def _wait_for_metadata_version(
    cluster: LocalCluster, output: Output, stopping: threading.Event
) -> None:
    nodes = cluster.plan.with_role("metadata")
    wanted = highest_allowed(nodes[0].config.get("metadata.version.max", 0))
    deadline = time.monotonic() + VERSION_WAIT_S
    while all(metadata_version("127.0.0.1", node.admin_port) < wanted for node in nodes):
        if stopping.wait(_VERSION_PERIOD_S):
            raise _Stopped
        if time.monotonic() >= deadline:
            output.note("the metadata version is not raised yet, so newer features are unavailable")
            return
