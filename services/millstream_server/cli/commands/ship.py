"""``millstream ship``: collects logs."""

import socket
from pathlib import Path
from typing import Annotated

import typer

from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_topic
from millstream_server.cli.ship.options import ShipOptions, default_state_folder, parse_zone


def ship(
    invocation: Invocation,
    files: Annotated[
        list[str],
        typer.Argument(
            metavar="FILE...",
            help="Files, folders or patterns. Quote a pattern, so that it also matches new files. "
            "`**` matches any number of folders.",
        ),
    ],
    topic: Annotated[
        str,
        typer.Option(
            "-t",
            "--topic",
            metavar="TOPIC",
            help="The topic to write to. It is created if necessary.",
            autocompletion=complete_topic,
        ),
    ] = "logs",
    follow: Annotated[
        bool,
        typer.Option("-f", "--follow", help="Keep sending new lines and new files until stopped."),
    ] = False,
    service: Annotated[
        str | None,
        typer.Option(
            "--service",
            metavar="NAME",
            help="The service of the lines. By default, it is derived from the input's name.",
        ),
    ] = None,
    host: Annotated[
        str | None,
        typer.Option(
            "--host", metavar="NAME", help="The host of the lines. The default is this machine."
        ),
    ] = None,
    timezone: Annotated[
        str | None,
        typer.Option(
            "--timezone",
            metavar="ZONE",
            help="The zone of times that state none, such as `UTC`, `Europe/Berlin` or `+02:00`. "
            "The default is this machine's zone.",
        ),
    ] = None,
    again: Annotated[
        bool,
        typer.Option("--again", help="Send the files from the start, even if they were sent."),
    ] = False,
    state_dir: Annotated[
        Path | None,
        typer.Option(
            "--state-dir",
            metavar="FOLDER",
            help="Where to keep the state between runs. The default is `millstream/ship` in "
            "`$XDG_STATE_HOME`, or else in `~/.local/state`.",
        ),
    ] = None,
) -> None:
    """Collect logs from files.

    Each record gets the time that its line states, and the fields `service`, `host` and `file`. A
    stack trace becomes one record. Files may be compressed or rotated. The command remembers what
    the cluster has acknowledged, so the next run sends only new lines. For example:

        millstream ship '/var/log/nginx/*.log' --follow
    """
    from millstream_server.cli.ship.files.run import ship_files

    options = ShipOptions(
        topic,
        service,
        host or socket.gethostname(),
        parse_zone(timezone),
        state_dir or default_state_folder(),
    )
    ship_files(invocation, options, files, follow=follow, again=again)
