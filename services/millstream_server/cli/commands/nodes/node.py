"""``millstream serve`` and ``millstream format``: run a node, and prepare its data folder."""

import os
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from millstream_server.cli.commands.nodes.local.secured_folder import SecuredFolder
from millstream_server.cli.invocation.failures import CommandError, Finished, UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Output
from millstream_server.cli.invocation.properties import parse_assignments
from millstream_server.cli.invocation.server_extra import load_node_config

if TYPE_CHECKING:  # other commands must work without the server's libraries
    from millstream_server.node.files.data_folder import FolderIdentity

_CONFIG = Annotated[
    str,
    typer.Option(
        "--config",
        metavar="FILE",
        help="Read the node's settings from a TOML or `.properties` file.",
    ),
]
_SETTINGS = Annotated[
    list[str] | None,
    typer.Option(
        "-X",
        metavar="KEY=VALUE",
        help="Set any node setting. `millstream config show --effective` lists them.",
    ),
]
_ROLES = Annotated[
    str,
    typer.Option(
        "--roles",
        metavar="ROLES",
        help="The node's roles, separated by commas: `broker`, `metadata`, `coordinator`. "
        "Sets `process.roles`.",
    ),
]
_NODE_ID = Annotated[
    int | None,
    typer.Option(
        "--node-id",
        metavar="ID",
        help="The node's ID, which must be unique in the cluster. Sets `node.id`.",
        min=1,
    ),
]
_DATA = Annotated[
    str, typer.Option("--data", metavar="FOLDER", help="The node's data folder. Sets `data.dir`.")
]
_VOTERS = Annotated[
    str,
    typer.Option(
        "--voters",
        metavar="ID@HOST:PORT",
        help="The metadata nodes, separated by commas. Sets `controller.quorum.voters`.",
    ),
]
_CLUSTER_ID = Annotated[
    str, typer.Option("--cluster-id", metavar="ID", help="The cluster ID. Sets `cluster.id`.")
]


def serve(
    invocation: Invocation,
    config: _CONFIG = "",
    roles: _ROLES = "",
    node_id: _NODE_ID = None,
    data: _DATA = "",
    listen: Annotated[
        str,
        typer.Option(
            "--listen",
            metavar="HOST:PORT",
            help="The address of the gRPC port, followed by those of any named listeners. Sets "
            "`listeners`.",
        ),
    ] = "",
    advertise: Annotated[
        str,
        typer.Option(
            "--advertise",
            metavar="HOST:PORT",
            help="The address that clients and other nodes connect to. Sets "
            "`advertised.listeners`.",
        ),
    ] = "",
    admin_listen: Annotated[
        str,
        typer.Option(
            "--admin-listen",
            metavar="HOST:PORT",
            help="The address for metrics and health probes. Sets `admin.listener`.",
        ),
    ] = "",
    voters: _VOTERS = "",
    cluster_id: _CLUSTER_ID = "",
    plaintext: Annotated[
        bool,
        typer.Option(
            "--plaintext-allow",
            help="Allow connections without TLS on addresses other than loopback. Sets "
            "`plaintext.allow`.",
        ),
    ] = False,
    settings: _SETTINGS = None,
) -> None:
    """Run one node in the foreground.

    Prepare the data folder with `millstream format` first. SIGTERM or Ctrl-C shuts the node down
    gracefully.
    """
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
    if any(listener.authentication_mode == "off" for listener in loaded.config.all_listeners):
        SecuredFolder(Path(loaded.config.data_dir)).check_not_secured(
            "start it with that command or with authentication.mode"
        )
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
            help="Format the replacement disk of a metadata node. This node must be stopped, "
            "and all other metadata nodes must be running.",
        ),
    ] = False,
    join: Annotated[
        bool,
        typer.Option(
            "--join",
            help="Format a new metadata node for a cluster that is running. Start the node, and "
            "then run `millstream metadata quorum add`.",
        ),
    ] = False,
    settings: _SETTINGS = None,
) -> None:
    """Format a node's data folder before its first start."""
    if join and replace_disk:
        raise UsageError("pass either --join or --replace-lost-disk, not both")
    flags = {
        "process.roles": roles,
        "node.id": node_id,
        "data.dir": data,
        "controller.quorum.voters": voters,
        "cluster.id": cluster_id,
    }
    loaded = load_node_config(config, os.environ, _given(flags, settings))
    from millstream_server.local_cluster.formatting import (
        format_data_folder,
        format_for_joining,
        replace_lost_disk,
    )
    from millstream_server.node.files.data_folder import DataFolderError
    from millstream_server.node.formatting.format import AlreadyFormattedError

    try:
        format_folder = replace_lost_disk if replace_disk else format_data_folder
        identity = (format_for_joining if join else format_folder)(loaded.config)
    except AlreadyFormattedError as error:
        if not if_not_formatted:
            raise CommandError(
                f"{error}: nothing was changed; pass --ignore-formatted to accept this"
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
    elif not join and "metadata" in loaded.config.process_roles and len(loaded.config.voters) > 1:
        invocation.output.note(
            "The node is one of the initial voters, which must all run before a new cluster "
            "starts. If the running cluster's controller.quorum.voters never named it, delete the "
            "folder, and pass --join."
        )
    if join:
        invocation.output.note(
            "Start the node, and then add it with 'millstream metadata quorum add "
            f"{identity.node_id}@HOST:PORT'."
        )


def _show_owner(output: Output, folder: str, identity: "FolderIdentity") -> None:
    if output.prints_tables:
        output.note(
            f"{folder} now belongs to node {identity.node_id} of cluster {identity.cluster_id}."
        )
    else:
        document = {"clusterId": identity.cluster_id, "nodeId": identity.node_id}
        output.show({**document, "dataDir": folder})


def _given(flags: dict[str, Any], settings: list[str] | None) -> dict[str, Any]:
    named = {key: value for key, value in flags.items() if value not in ("", None)}
    return {**parse_assignments(settings or (), "-X"), **named}
