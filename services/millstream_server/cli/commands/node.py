"""``millstream serve`` and ``millstream format``: run a node, and prepare its data folder."""

import os
from typing import TYPE_CHECKING, Annotated, Any

import typer

from millstream_server.cli.invocation.failures import CommandError, Finished
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Output
from millstream_server.cli.invocation.properties import parse_assignments
from millstream_server.cli.invocation.server_extra import load_node_config

if TYPE_CHECKING:  # other commands must work without the server's libraries
    from millstream_server.node.data_folder import FolderIdentity

_CONFIG = Annotated[str, typer.Option("--config", metavar="FILE", help="The node's TOML file.")]
_SETTINGS = Annotated[
    list[str] | None,
    typer.Option("-X", metavar="KEY=VALUE", help="Set any configuration key; see config show."),
]
_ROLES = Annotated[
    str, typer.Option("--roles", help="Any of broker,metadata,coordinator. [process.roles]")
]
_NODE_ID = Annotated[
    int | None, typer.Option("--node-id", help="Id of the node, unique. [node.id]", min=1)
]
_DATA = Annotated[str, typer.Option("--data", metavar="FOLDER", help="Data folder. [data.dir]")]
_VOTERS = Annotated[
    str,
    typer.Option(
        "--voters",
        metavar="ID@HOST:PORT,…",
        help="The metadata nodes. [controller.quorum.voters]",
    ),
]
_CLUSTER_ID = Annotated[str, typer.Option("--cluster-id", help="Id of the cluster. [cluster.id]")]


def serve(
    invocation: Invocation,
    config: _CONFIG = "",
    roles: _ROLES = "",
    node_id: _NODE_ID = None,
    data: _DATA = "",
    listen: Annotated[
        str, typer.Option("--listen", metavar="HOST:PORT", help="The gRPC port. [listeners]")
    ] = "",
    advertise: Annotated[
        str,
        typer.Option(
            "--advertise",
            metavar="HOST:PORT",
            help="The address that others connect to. [advertised.listeners]",
        ),
    ] = "",
    admin_listen: Annotated[
        str,
        typer.Option(
            "--admin-listen", metavar="HOST:PORT", help="Metrics and probes. [admin.listener]"
        ),
    ] = "",
    voters: _VOTERS = "",
    cluster_id: _CLUSTER_ID = "",
    plaintext: Annotated[
        bool,
        typer.Option(
            "--plaintext-allow",
            help="Allow plaintext on addresses other than loopback. [plaintext.allow]",
        ),
    ] = False,
    settings: _SETTINGS = None,
) -> None:
    """Run one node in the foreground until SIGTERM or Ctrl-C."""
    flags: dict[str, Any] = {
        "process.roles": roles,
        "node.id": node_id,
        "data.dir": data,
        "listeners": listen,
        "advertised.listeners": advertise,
        "admin.listener": admin_listen,
        "controller.quorum.voters": voters,
        "cluster.id": cluster_id,
        "plaintext.allow": plaintext or None,
    }
    loaded = load_node_config(config, os.environ, _given(flags, settings))
    from millstream_server.node.run import run_node

    raise Finished(run_node(loaded.config, loaded.unread_variables))


def format_(
    invocation: Invocation,
    config: _CONFIG = "",
    roles: _ROLES = "",
    node_id: _NODE_ID = None,
    data: _DATA = "",
    voters: _VOTERS = "",
    cluster_id: _CLUSTER_ID = "",
    if_not_formatted: Annotated[
        bool,
        typer.Option(
            "--ignore-formatted", help="Succeed if the folder is already formatted for this node."
        ),
    ] = False,
    replace_disk: Annotated[
        bool,
        typer.Option(
            "--replace-lost-disk",
            help="Format the new disk of a metadata node that lost its old one. All other metadata "
            "nodes must be running, and this one stopped.",
        ),
    ] = False,
    settings: _SETTINGS = None,
) -> None:
    """Format the data folder of a node, once, before its first start."""
    flags = {
        "process.roles": roles,
        "node.id": node_id,
        "data.dir": data,
        "controller.quorum.voters": voters,
        "cluster.id": cluster_id,
    }
    loaded = load_node_config(config, os.environ, _given(flags, settings))
    from millstream_server.local_cluster.formatting import format_data_folder, replace_lost_disk
    from millstream_server.node.data_folder import DataFolderError
    from millstream_server.node.format import AlreadyFormattedError

    try:
        make = replace_lost_disk if replace_disk else format_data_folder
        identity = make(loaded.config)
    except AlreadyFormattedError as error:
        if not if_not_formatted:
            raise CommandError(
                f"{error}: nothing was changed; pass --ignore-formatted if that is fine"
            ) from None
        invocation.output.note(str(error))
        return
    except DataFolderError as error:
        raise CommandError(str(error)) from None
    _show_owner(invocation.output, loaded.config.data_dir, identity)
    if replace_disk:
        invocation.output.note(
            "Start the node, and keep the other metadata nodes running until it is ready."
        )


def _show_owner(output: Output, folder: str, identity: "FolderIdentity") -> None:
    if output.for_people:
        output.note(
            f"{folder} now belongs to node {identity.node_id} of cluster {identity.cluster_id}."
        )
    else:
        document = {"clusterId": identity.cluster_id, "nodeId": identity.node_id}
        output.show({**document, "dataDir": folder})


def _given(flags: dict[str, Any], settings: list[str] | None) -> dict[str, Any]:
    named = {key: value for key, value in flags.items() if value not in ("", None)}
    return {**parse_assignments(settings or (), "-X"), **named}
