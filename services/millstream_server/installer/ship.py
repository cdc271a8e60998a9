"""``millstream setup ship``: runs ``millstream ship`` as a service."""

import getpass
import glob
import os
import shlex
import sys
import tempfile
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Annotated

import typer

from millstream_server.cli.commands.security import files
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Output
from millstream_server.installer import sandbox, systemd
from millstream_server.installer.assignments import is_assigned, set_variables, with_variables
from millstream_server.installer.invitation import Invitation, check_topic

_UNIT = "millstream-ship.service"
_FOLDER = Path("/etc/millstream-ship")
_CLIENT_FILE = _FOLDER / "client.properties"
_VARIABLES_FILE = Path("/etc/default/millstream-ship")
# One of the default files to which rsyslog copies the journal.
_JOURNAL_COPY = Path("/var/log/auth.log")


def ship(
    invocation: Invocation,
    patterns: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="FILE",
            help="Files, folders or quoted patterns. Without these and `--journal`, the service "
            "keeps the inputs that were named last. The default is the `.log` files in `/var/log`, "
            "the logs of Docker's containers, and the journal unless rsyslog copies it to those "
            "files.",
        ),
    ] = None,
    journal: Annotated[
        bool,
        typer.Option("--journal", help="Send the systemd journal, alone or together with files."),
    ] = False,
    topic: Annotated[
        str,
        typer.Option(
            "--topic",
            metavar="TOPIC",
            help="The topic to write to, such as `logs.shop`. The default is that of the "
            "invitation or the previous run, or else `logs`.",
        ),
    ] = "",
) -> None:
    """Send this machine's journal and log files to a server, as a systemd service.

    Run this as root. The command asks for an invitation from `millstream setup invite`, or reads it
    from stdin, and checks that it can log in. When you run it again, an empty invitation keeps the
    current server and token.

        millstream setup ship --journal '/var/log/nginx/*.log'
    """
    systemd.check_can_install()
    variables = {"MILLSTREAM_CONFIG": str(_CLIENT_FILE)} | input_variables(
        [checked_pattern(invocation.output, pattern) for pattern in patterns or []],
        _VARIABLES_FILE.read_text() if _VARIABLES_FILE.exists() else "",
        journal=journal,
        is_journal_copied=_JOURNAL_COPY.exists(),
    )
    if topic:
        check_topic(topic)
    text = _read_invitation()
    if text.strip() or not _CLIENT_FILE.exists():
        invitation = Invitation.decode(text)
        if invitation.topic and topic not in ("", invitation.topic):
            raise UsageError(f"the invitation is only for the topic {invitation.topic}")
        topic = topic or invitation.topic
        _check_login(invocation, invitation)
        _FOLDER.mkdir(mode=0o700, exist_ok=True)
        files.write_properties(_CLIENT_FILE, _save(invitation, _FOLDER))
    if topic:
        variables["LOG_TOPIC"] = topic
    set_variables(_VARIABLES_FILE, variables)
    systemd.install_unit(_UNIT)
    systemd.restart(_UNIT)
    systemd.enable(_UNIT)
    invocation.output.note(f"{_UNIT} is started; `journalctl -u {_UNIT}` shows its messages")
    if variables.get("LOG_JOURNAL") == "":
        invocation.output.note(
            "the service sends only files; for the journal too, repeat the command with --journal "
            "and the files, except those that rsyslog writes"
        )


def input_variables(
    patterns: list[str], previous: str, *, journal: bool, is_journal_copied: bool
) -> dict[str, str]:
    """Return the variables to set for the service's inputs. ``previous`` is the text of its
    environment file. The unit has the default files."""
    if patterns or journal:
        return {"LOG_FILES": shlex.join(patterns), "LOG_JOURNAL": "--journal" if journal else ""}
    if is_assigned(previous, "LOG_FILES") or _is_journal_set_by_hand(previous):
        return {}
    return _detected_journal("" if is_journal_copied else "--journal")


def _detected_journal(option: str) -> dict[str, str]:
    """The service does not read the second variable. It reveals a later edit of the first."""
    return {"LOG_JOURNAL": option, "LOG_JOURNAL_DETECTED": option}


def _is_journal_set_by_hand(text: str) -> bool:
    return is_assigned(text, "LOG_JOURNAL") and all(
        with_variables(text, _detected_journal(option)) != text for option in ("", "--journal")
    )


def checked_pattern(output: Output, pattern: str) -> str:
    """Return the absolute pattern, and warn of matches that the service cannot read. Raises
    UsageError if it can never read any."""
    absolute = os.path.abspath(pattern)
    if systemd.has_custom_sandbox(_UNIT):
        return absolute
    if problem := sandbox.reading_problem(Path(absolute)):
        raise UsageError(f"the service cannot read its input: {problem}")
    matches = os.path.join(glob.escape(absolute), "**") if os.path.isdir(absolute) else absolute
    for path in sorted(glob.glob(matches, recursive=True)):
        if problem := sandbox.reading_problem(Path(path)):
            output.warn(f"warning: the service will not send this file: {problem}")
    return absolute


def _read_invitation() -> str:
    if not sys.stdin.isatty():
        return sys.stdin.read()
    with suppress(EOFError):
        return getpass.getpass("Paste the invitation (it is not shown), and press Enter: ")
    return ""


def _save(invitation: Invitation, folder: Path) -> dict[str, str]:
    """Write the CA's certificate and the token, and return the client settings that use them."""
    token_path = folder / "token"
    files.write_file(folder / "ca.pem", invitation.ca_pem.encode())
    files.write_file(token_path, f"{invitation.token}\n".encode(), is_secret=True)
    settings = files.client_tls_settings(folder, invitation.bootstrap_servers)
    return {**settings, "token.file": str(token_path)}


def _check_login(invocation: Invocation, invitation: Invitation) -> None:
    """Try the invitation before it replaces one that works. Raises CommandError."""
    from millstream import MillstreamError

    with tempfile.TemporaryDirectory() as folder:
        invited = replace(invocation, properties=_save(invitation, Path(folder)))
        try:
            with invited.admin() as admin:
                principal = admin.describe_caller().principal
        except MillstreamError as error:
            raise CommandError(
                f"cannot log in to {invitation.bootstrap_servers} ({error.message}), so nothing "
                "was changed: check the server's firewall, or create a new invitation"
            ) from error
    invocation.output.note(f"logged in to {invitation.bootstrap_servers} as {principal}")
