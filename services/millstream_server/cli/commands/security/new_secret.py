"""Hands a new token or password to the user, on stdout or in the file of --save-to."""

import os
import stat
import tempfile
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Any

import typer

from millstream_server.cli.commands.security.files import write_file
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.output import Output

SAVE_TO = Annotated[
    str | None,
    typer.Option(
        "--save-to",
        metavar="FILE",
        help="Write the new secret to a file that only you can read, instead of printing it. An "
        "existing file is replaced only after the secret was created.",
    ),
]


class NewSecret:
    """The destination of a secret. Create it first, so that an unusable file wastes no secret."""

    def __init__(self, output: Output, path: str | None) -> None:
        """Raises UsageError if the file cannot be written."""
        self._output = output
        self._path = None if path is None else Path(os.path.realpath(path))
        if path is None or self._path is None:
            return
        if not path or (os.path.exists(path) and not self._path.is_file()):
            raise UsageError(f"--save-to {path!r} is not a regular file")
        try:
            tempfile.TemporaryFile(dir=self._path.parent).close()
        except OSError as error:
            raise UsageError(f"cannot write --save-to {path}: {error.strerror}") from None

    def deliver(self, name: str, secret: str, document: Mapping[str, Any]) -> None:
        """Write the secret and the result of the command. A document that is printed includes the
        secret under ``name``, unless it is saved. Raises CommandError."""
        if self._path is None:
            self._output.show_secret(name, secret, document)
            self._warn_if_readable()
            return
        try:
            write_file(self._path, f"{secret}\n".encode(), is_secret=True)
        except OSError as error:
            raise CommandError(
                f"the new {name} is valid, but is lost, because {self._path} cannot be written "
                f"({error.strerror}): replace the credential"
            ) from None
        self._output.show(document)

    def _warn_if_readable(self) -> None:
        with suppress(OSError):  # stdout has no file descriptor
            mode = os.fstat(self._output.stdout.fileno()).st_mode
            if stat.S_ISREG(mode) and mode & stat.S_IROTH:
                self._output.note(
                    "warning: the secret was written to a file that other users can read; "
                    "restrict it with `chmod 600`, or use --save-to FILE"
                )
