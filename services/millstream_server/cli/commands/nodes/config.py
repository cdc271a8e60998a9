"""``millstream config show``: a node's configuration, and where each value comes from."""

import os
from typing import Annotated

import typer

from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Column, Table
from millstream_server.cli.invocation.properties import parse_assignments
from millstream_server.cli.invocation.server_extra import load_node_config

_COLUMNS = (
    Column("key", "key"),
    Column("value", "value"),
    Column("origin", "origin"),
    Column("description", "description", wide=True),
)


def show(
    invocation: Invocation,
    config: Annotated[
        str,
        typer.Option(
            "--config",
            metavar="FILE",
            help="Read the node's settings from a TOML or `.properties` file.",
        ),
    ] = "",
    effective: Annotated[
        bool,
        typer.Option("--effective", help="Include the settings that have their default values."),
    ] = False,
    settings: Annotated[
        list[str] | None,
        typer.Option("-X", metavar="KEY=VALUE", help="Set any node setting."),
    ] = None,
) -> None:
    """Show a node's settings and the source of each value.

    The command loads the configuration in the same way as `millstream serve`, and does not contact
    a running node. `-X` overrides the environment, which overrides the file.
    """
    from millstream_server.node.config.listener_syntax import OVERRIDABLE, override_key
    from millstream_server.node.config.sources import known_keys

    flags = parse_assignments(settings or (), "-X")
    loaded = load_node_config(config, os.environ, flags)
    for variable in loaded.unread_variables:
        invocation.output.note(f"{variable} matches no setting and is ignored")
    values = loaded.config.model_dump(by_alias=True)
    rows = [
        {
            "key": key,
            "value": _shown(values[key]),
            "origin": loaded.origins.get(key, "default"),
            "description": description,
        }
        for key, description in known_keys().items()
        if effective or key in loaded.origins
    ]
    for listener in loaded.config.all_listeners:
        for setting, description in OVERRIDABLE.items():
            key = override_key(listener.name, setting)
            if key in loaded.origins or (effective and not listener.is_first):
                row = {"key": key, "value": listener.value(setting)}
                origin = loaded.origins.get(key, "inherited")
                rows.append({**row, "origin": origin, "description": description})
    invocation.output.show(
        rows,
        Table(_COLUMNS, rows, empty="No setting is changed; --effective shows the defaults."),
    )


def _shown(value: object) -> object:
    return ",".join(value) if isinstance(value, tuple) else value
