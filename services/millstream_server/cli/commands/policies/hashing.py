"""``millstream policy hash``."""

import sys
from typing import Annotated

import typer

from millstream_server.cli.commands.policies import options
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.invocation import Invocation


def hash_value(
    invocation: Invocation,
    name: options.Name,
    value: Annotated[
        str | None,
        typer.Argument(
            metavar="VALUE",
            help="The value. Without one, the command asks for it or reads it from stdin, which "
            "keeps it out of the shell's history.",
        ),
    ] = None,
) -> None:
    """Print the text with which a policy replaces a value.

    A search for this text finds the lines that had the value. The policy must have `--hash`, and
    you need the permission READ on all its topics.
    """
    if value is None:
        value = _read_value()
    if not value:
        raise UsageError("the value is empty")
    with invocation.admin() as admin:
        replacement = admin.hash_value(name, value)
    if invocation.output.prints_tables:
        invocation.output.line(replacement)
    invocation.output.show({"name": name, "replacement": replacement})


def _read_value() -> str:
    if sys.stdin.isatty():
        return str(typer.prompt("Value", hide_input=True, err=True))
    value = sys.stdin.read().removeprefix("\ufeff").rstrip("\r\n")
    if "\n" in value:
        raise UsageError("stdin has several lines, but the command hashes one value")
    return value
