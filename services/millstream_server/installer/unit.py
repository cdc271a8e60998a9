"""``millstream setup unit``: prints a systemd unit."""

from typing import Annotated

import typer

from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.installer import systemd


def unit(
    invocation: Invocation,
    name: Annotated[
        str,
        typer.Argument(
            metavar="NAME",
            help="`millstream.service`, `millstream-ship.service`, or the `.service` or `.timer` "
            "of `millstream-backup` or `millstream-renew`.",
        ),
    ],
) -> None:
    """Print a systemd unit, for a machine that you configure yourself.

    The unit runs this installation of Millstream. Save it in `/etc/systemd/system`.
    """
    names = sorted(path.name for path in systemd.UNITS.iterdir())
    if name not in names:
        raise UsageError(f"there is no unit {name!r}: choose one of {', '.join(names)}")
    if name.endswith(".service") and (problem := systemd.program_advice()):
        invocation.output.warn(f"warning: {problem}")
    invocation.output.line(systemd.unit_text(name).rstrip())
