"""``millstream metadata quorum``: describe the Raft quorum, and change its voters."""

from typing import TYPE_CHECKING, Annotated, Any

import typer

from millstream_server.cli.admin import gateway
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Column, Table

if TYPE_CHECKING:
    from millstream import Admin

_VOTER_COLUMNS = (
    Column("node", "nodeId", right=True),
    Column("address", "address"),
    Column("leader", "isLeader"),
    Column("connected", "connected"),
    Column("last index", "lastIndex", right=True),
    Column("lag", "lag", right=True),
    Column("version", "version"),
)
_LEARNER_COLUMNS = (Column("learner", "nodeId", right=True), _VOTER_COLUMNS[1], *_VOTER_COLUMNS[3:])
_HELD_BACK_COLUMNS = (Column("metadata version is held back because", "cause"),)
_NODE_ID_MAX = 2**31 - 1
_ID = Annotated[int, typer.Argument(metavar="ID", help="The ID of the member.", min=1)]
_NODE = Annotated[
    str, typer.Argument(metavar="ID@HOST:PORT", help="The node's ID and its advertised address.")
]


def describe(invocation: Invocation) -> None:
    """Show the Raft leader, the lag of each voter and the cluster's metadata version."""
    with invocation.admin() as admin:
        document = gateway.describe_quorum(admin)
    leader = document.get("leaderId")

    def rows(nodes: list[dict[str, Any]]) -> list[dict[str, Any]]:
        return [
            {**node, "isLeader": node["nodeId"] == leader, "version": node["version"] or "unknown"}
            for node in nodes
        ]

    title = (
        f"Leader {'none' if leader is None else leader}, term {document['term']}, "
        f"committed up to {document['commitIndex']}, "
        f"metadata version {document['metadataVersion'] or 'unknown'}"
    )
    tables = [Table(_VOTER_COLUMNS, rows(document["nodes"]), title)]
    if document["learners"]:
        tables.append(Table(_LEARNER_COLUMNS, rows(document["learners"])))
    if causes := document["metadataVersionHeldBackBy"]:
        tables.append(Table(_HELD_BACK_COLUMNS, [{"cause": cause} for cause in causes]))
    invocation.output.show(document, *tables)


def add(invocation: Invocation, node: _NODE) -> None:
    """Add a metadata node as a voter.

    Prepare the node with `millstream format --join`, and start it first. It copies the log as a
    learner, and becomes a voter once it has caught up. If the command is interrupted, run it again.
    """
    node_id, address = _parsed(node)
    with invocation.admin() as admin:
        if invocation.dry_run:
            invocation.output.note(f"would add node {node_id} at {address} as a voter")
            return
        admin.add_voter(node_id, address)
        _report(invocation, admin, f"node {node_id} is a voter")


def remove(invocation: Invocation, node_id: _ID) -> None:
    """Remove a voter or a learner.

    The command fails if a majority of the remaining voters does not respond. Afterwards, stop the
    node, or restart it without the role `metadata`.
    """
    with invocation.admin() as admin:
        _check_member(admin, node_id)
        if invocation.dry_run:
            invocation.output.note(f"would remove node {node_id} from the quorum")
            return
        invocation.confirm(f"Remove node {node_id} from the metadata quorum?")
        admin.remove_voter(node_id)
        _report(invocation, admin, f"node {node_id} is removed")


def replace(invocation: Invocation, node_id: _ID, node: _NODE) -> None:
    """Replace a voter with another node: add the new node, and then remove the old one.

    The old voter may be running or lost. The new node needs a different ID.
    """
    new_id, address = _parsed(node)
    if new_id == node_id:
        raise UsageError(
            "the new node needs a different ID; to change an address, use `millstream metadata "
            "quorum move`"
        )
    with invocation.admin() as admin:
        _check_member(admin, node_id)
        if invocation.dry_run:
            invocation.output.note(f"would replace node {node_id} with node {new_id} at {address}")
            return
        invocation.confirm(f"Replace node {node_id} with node {new_id} in the metadata quorum?")
        admin.add_voter(new_id, address)
        invocation.output.note(f"node {new_id} is a voter")
        admin.remove_voter(node_id)
        _report(invocation, admin, f"node {node_id} is removed")


def move(invocation: Invocation, node: _NODE) -> None:
    """Record the new address of a voter.

    Restart the node at its new address, with the same data folder, first.
    """
    node_id, address = _parsed(node)
    with invocation.admin() as admin:
        _check_member(admin, node_id)
        if invocation.dry_run:
            invocation.output.note(f"would change the address of node {node_id} to {address}")
            return
        admin.move_voter(node_id, address)
        invocation.output.note(f"node {node_id} has the address {address}")


def _parsed(node: str) -> tuple[int, str]:
    number, _, address = node.partition("@")
    if not (number.isdecimal() and 1 <= int(number) <= _NODE_ID_MAX and address):
        raise UsageError(f"{node!r} is not ID@HOST:PORT, such as 2@node-2.example.org:9092")
    return int(number), address


def _check_member(admin: "Admin", node_id: int) -> None:
    quorum = admin.describe_quorum()
    members = sorted(node.node_id for node in (*quorum.nodes, *quorum.learners))
    if node_id not in members:
        raise CommandError(
            f"node {node_id} is not a member of the quorum; the members are {_listed(members)}"
        )


def _report(invocation: Invocation, admin: "Admin", result: str) -> None:
    voters = [node.node_id for node in admin.describe_quorum().nodes]
    invocation.output.note(f"{result}; the voters are {_listed(voters)}")
    if len(voters) == 2:
        invocation.output.note("A quorum of two stops if either voter fails: add a third.")
    elif len(voters) % 2 == 0:
        invocation.output.note(
            f"{len(voters)} voters tolerate no more failures than {len(voters) - 1}: add or "
            "remove one."
        )


def _listed(node_ids: list[int]) -> str:
    return ", ".join(map(str, node_ids))
