"""The arguments that the commands for queues share."""

from typing import Annotated

import typer

from millstream_server.cli.invocation.names import complete_queue

QUEUE = Annotated[
    str,
    typer.Argument(
        metavar="QUEUE", help="The group ID of the queue.", autocompletion=complete_queue
    ),
]
SOURCE_TOPIC = Annotated[
    str | None,
    typer.Option(
        "-t", "--topic", metavar="TOPIC", help="Take only the dead letters that came from TOPIC."
    ),
]
