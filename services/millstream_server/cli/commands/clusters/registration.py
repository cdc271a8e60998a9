"""``millstream node unregister``: removes the registration of a broker or a coordinator."""

from typing import Annotated

import typer

from millstream_server.cli.admin import gateway
from millstream_server.cli.invocation.invocation import Invocation


def unregister(
    invocation: Invocation,
    node_id: Annotated[int, typer.Argument(metavar="ID", help="The ID of the node.", min=1)],
) -> None:
    """Permanently remove a node from the cluster metadata.

    The command fails if the node is running or still has replicas. Run `millstream broker
    decommission` first, and then stop the node.
    """
    with invocation.admin() as admin:
        if invocation.dry_run:
            invocation.output.note(f"would unregister node {node_id}")
            return
        invocation.confirm(f"Unregister node {node_id}?")
        gateway.unregister_node(admin, node_id)
        invocation.output.note(f"node {node_id} is unregistered")
