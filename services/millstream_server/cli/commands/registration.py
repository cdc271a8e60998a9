"""``millstream node``: removes the registrations of brokers and coordinators."""

from typing import Annotated

import typer

from millstream_server.cli.admin import gateway
from millstream_server.cli.invocation.invocation import Invocation


def unregister(
    invocation: Invocation,
    node_id: Annotated[int, typer.Argument(metavar="ID", help="Id of the node.", min=1)],
) -> None:
    """Remove the registration of a node for good. Fails while it runs or has replicas."""
    with invocation.admin() as admin:
        if invocation.dry_run:
            invocation.output.note(f"would unregister node {node_id}")
            return
        invocation.confirm(f"Unregister node {node_id}?")
        gateway.unregister_node(admin, node_id)
        invocation.output.note(f"node {node_id} is unregistered")
