"""``millstream broker``: list, describe, drain, decommission."""

import time
from typing import Annotated, Any

import typer

from millstream.shared.wording import counted
from millstream_server.cli.admin import gateway
from millstream_server.cli.commands.clusters.replication_plan import obstacles, unavailable_brokers
from millstream_server.cli.invocation.failures import CommandError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Column, Table

_ID = Annotated[int, typer.Argument(metavar="ID", help="The ID of the broker.", min=1)]
_WAIT = Annotated[
    bool,
    typer.Option("-w", "--wait", help="Wait up to `--timeout` until the broker has no replicas."),
]
_WAIT_PERIOD_S = 0.5
_BROKER_COLUMNS = (
    Column("broker", "nodeId", right=True),
    Column("address", "address"),
    Column("rack", "rack"),
    Column("state", "state"),
    Column("leads", "leaderCount", right=True),
    Column("replicas", "replicaCount", right=True),
    Column("not in sync", "outOfSyncCount", right=True),
    Column("epoch", "epoch", wide=True, right=True),
    Column("version", "version", wide=True),
)
_REPLICA_COLUMNS = (
    Column("topic", "topic"),
    Column("partition", "partition", right=True),
    Column("leader", "leaderId", right=True),
    Column("in sync", "inSync"),
    Column("replicas", "replicaIds"),
)


def list_brokers(invocation: Invocation) -> None:
    """List the brokers with their leader and replica counts."""
    with invocation.admin() as admin:
        brokers = gateway.describe_brokers(admin)
    invocation.output.show(brokers, Table(_BROKER_COLUMNS, [_row(broker) for broker in brokers]))


def describe(invocation: Invocation, node_id: _ID) -> None:
    """Show a broker and its replicas."""
    with invocation.admin() as admin:
        broker = _broker(gateway.describe_brokers(admin), node_id)
        topics = gateway.list_topics(admin, include_internal=True)
    replicas = [
        {
            "topic": topic["name"],
            "partition": partition["partition"],
            "leaderId": partition["leaderId"],
            "inSync": node_id in partition["inSyncReplicaIds"],
            "replicaIds": partition["replicaIds"],
        }
        for topic in topics
        for partition in topic["partitions"]
        if node_id in partition["replicaIds"]
    ]
    invocation.output.show(
        {**broker, "replicas": replicas},
        Table(_BROKER_COLUMNS, [_row(broker)]),
        Table(_REPLICA_COLUMNS, replicas),
    )


def drain(invocation: Invocation, node_id: _ID) -> None:
    """Move partition leadership and consumer groups off a node.

    The node keeps its replicas, but leads no partitions until it restarts.
    """
    with invocation.admin() as admin:
        if invocation.dry_run:
            invocation.output.note(f"would move leaders and groups away from node {node_id}")
            return
        invocation.confirm(f"Drain node {node_id}? It leads no partitions until it restarts.")
        gateway.drain_broker(admin, node_id)
        invocation.output.note(f"node {node_id} is drained: it leads no partitions")


def decommission(
    invocation: Invocation,
    node_id: _ID,
    cancel: Annotated[
        bool,
        typer.Option(
            "--cancel",
            help="Cancel the decommissioning, so that the broker can be assigned replicas again.",
        ),
    ] = False,
    wait: _WAIT = False,
) -> None:
    """Move all replicas off a broker.

    The broker is assigned no new replicas. The reassignments continue in the background, and
    `millstream partition reassignments` shows their progress.
    """
    with invocation.admin() as admin:
        if invocation.dry_run:
            count = _broker(gateway.describe_brokers(admin), node_id)["replicaCount"]
            invocation.output.note(
                f"would move {counted(count, 'replica')} away from broker {node_id}"
            )
            return
        if cancel:
            gateway.decommission_broker(admin, node_id, cancel=True)
            invocation.output.note(f"broker {node_id} can get replicas again")
            return
        invocation.confirm(f"Move all replicas away from broker {node_id}?")
        left = gateway.decommission_broker(admin, node_id, cancel=False)
        invocation.output.note(f"moving {counted(left, 'replica')} away from broker {node_id}")
        unavailable = unavailable_brokers(gateway.describe_brokers(admin), ())
        unavailable.pop(node_id, None)
        if unavailable:
            invocation.output.note(
                f"{obstacles([list(unavailable)], unavailable)}; replicas that belong there wait "
                "until you restore or decommission that broker"
            )
        if wait:
            _wait_until_empty(invocation, admin, node_id)


def _wait_until_empty(invocation: Invocation, admin: Any, node_id: int) -> None:
    deadline = time.monotonic() + invocation.timeout_s
    while left := _broker(gateway.describe_brokers(admin), node_id)["replicaCount"]:
        if time.monotonic() >= deadline:
            raise CommandError(
                f"{counted(left, 'replica is', 'replicas are')} still on broker {node_id}; "
                "the cluster continues to move them"
            )
        time.sleep(_WAIT_PERIOD_S)
    invocation.output.note(f"broker {node_id} has no replicas")


def _broker(brokers: list[dict[str, Any]], node_id: int) -> dict[str, Any]:
    for broker in brokers:
        if broker["nodeId"] == node_id:
            return broker
    known = ", ".join(str(broker["nodeId"]) for broker in brokers)
    raise CommandError(f"there is no broker {node_id}; the brokers are {known}")


def _row(broker: dict[str, Any]) -> dict[str, Any]:
    state = "fenced" if broker["fenced"] else "up"
    if broker["shuttingDown"] and not broker["fenced"]:
        state = "drained"
    if broker["decommissioning"]:
        state += ", decommissioning" if broker["replicaCount"] else ", decommissioned"
    return {**broker, "address": f"{broker['host']}:{broker['port']}", "state": state}
