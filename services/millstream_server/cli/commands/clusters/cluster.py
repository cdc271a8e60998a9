"""``millstream cluster``: describe the cluster, and check its health."""

import time
from typing import Annotated, Any

import typer

from millstream_server.cli.admin import gateway
from millstream_server.cli.commands.clusters.health import assess_cluster
from millstream_server.cli.commands.clusters.health_assessment import Assessment
from millstream_server.cli.invocation.failures import EXIT_FAILED, Finished
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Column, Table

_NODE_COLUMNS = (
    Column("node", "nodeId", right=True),
    Column("roles", "roles"),
    Column("address", "address"),
    Column("state", "state"),
    Column("rack", "rack"),
    Column("epoch", "epoch", wide=True, right=True),
    Column("version", "version"),
)
_FINDING_COLUMNS = (Column("severity", "severity"), Column("finding", "text"))
_WAIT_PERIOD_S = 0.5


def describe(invocation: Invocation) -> None:
    """Show the nodes of the cluster with their roles and states."""
    with invocation.admin() as admin:
        document = gateway.describe_cluster(admin)
        document["nodes"] = gateway.with_versions(admin, document["nodes"])
    rows = [_node_row(node, document) for node in document["nodes"]]
    title = f"Cluster {document['clusterId']}, image version {document['version']}"
    invocation.output.show(document, Table(_NODE_COLUMNS, rows, title))


def _node_row(node: dict[str, Any], document: dict[str, Any]) -> dict[str, Any]:
    state = "fenced" if node["fenced"] else "up"
    if node["nodeId"] == document.get("controllerId"):
        state = "controller" if "broker" not in node["roles"] else f"{state}, controller"
    address, version = f"{node['host']}:{node['port']}", node["version"] or "unknown"
    return {**node, "address": address, "state": state, "version": version}


def health(
    invocation: Invocation,
    wait: Annotated[
        bool,
        typer.Option(
            "-w", "--wait", help="Wait up to `--timeout` for the cluster to become healthy."
        ),
    ] = False,
) -> None:
    """List the problems of the cluster.

    The exit code is 0 if the cluster is healthy, and 1 otherwise. Warnings that do not show a
    failure, such as those about clocks or the placement of replicas, do not change the exit code,
    and `--wait` does not wait for them. Use this command in a terminal or a script.
    `millstream health` runs the same check for monitoring systems, with the output and the exit
    codes of a Nagios plug-in.
    """
    deadline = time.monotonic() + invocation.timeout_s
    assessment = assess_cluster(invocation)
    while wait and not assessment.is_healthy and time.monotonic() < deadline:
        time.sleep(_WAIT_PERIOD_S)
        assessment = assess_cluster(invocation)
    _show(invocation, assessment)
    if not assessment.is_healthy:
        raise Finished(EXIT_FAILED)


def _show(invocation: Invocation, assessment: Assessment) -> None:
    document = assessment.document()
    title = f"{assessment.severity.name}: {assessment.summary}"
    if document["findings"]:
        invocation.output.show(document, Table(_FINDING_COLUMNS, document["findings"]))
    elif invocation.output.prints_tables:
        invocation.output.line(title)
    else:
        invocation.output.show(document)
