"""The options and the notes that ``group skip`` shares with the reset of one partition."""

import os
import shlex
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from millstream_server.cli.admin import gateway
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.invocation import DEFAULT_BOOTSTRAP, Invocation
from millstream_server.cli.invocation.suggestions import suggest_name

if TYPE_CHECKING:
    from millstream import PartitionReset

_NO_OFFSET = "none"

IF_COMMITTED = Annotated[
    str,
    typer.Option(
        "--if-committed",
        metavar="OFFSET",
        help="Fail unless this is still the partition's committed offset, or `none` for no offset.",
    ),
]


def parse_if_committed(text: str) -> int | Literal["any"] | None:
    """Return the expected offset, or "any" without the option. Raises UsageError."""
    if not text:
        return "any"
    if text == _NO_OFFSET:
        return None
    if not text.isdecimal():
        raise UsageError(f"--if-committed takes an offset or `{_NO_OFFSET}`, not {text!r}")
    return int(text)


def offset_text(offset: int | None) -> str:
    """Spell a committed offset as --if-committed takes it."""
    return _NO_OFFSET if offset is None else str(offset)


def note_preview(
    invocation: Invocation, verb: str, group: str, reset: "PartitionReset", options: Sequence[str]
) -> None:
    """Name the members that would be fenced, and the command that applies exactly this preview."""
    if reset.is_new_group:
        invocation.output.warn(f"warning: {no_such_group(invocation, group)}")
        invocation.output.note(f"The {verb} would create the group.")
    _note_members(invocation, reset, "would have to")
    words = ["millstream", "group", verb, "-t", f"{reset.topic}:{reset.partition}", *options]
    words += ["--if-committed", offset_text(reset.committed_offset), "--execute"]
    servers = invocation.bootstrap_servers
    if servers != (os.environ.get("MILLSTREAM_BOOTSTRAP_SERVERS") or DEFAULT_BOOTSTRAP):
        words += ["-b", servers]
    if group.startswith("-"):
        words += ["--", group]
    else:
        words.insert(3, group)
    invocation.output.note(f"Nothing was changed. To apply this preview:\n  {shlex.join(words)}")


def note_result(invocation: Invocation, group: str, reset: "PartitionReset") -> None:
    """Say how the group's consumers get to the new offset."""
    if reset.was_done_before:
        invocation.output.note(
            f"{group} was already moved to offset {reset.offset}, so nothing was changed."
        )
        return
    if reset.is_new_group:
        invocation.output.warn(f"warning: there was no group {group!r}, so it was created")
    _note_members(invocation, reset, "has to")
    if reset.fenced_members:
        invocation.output.note("A consumer that hangs and no longer polls needs a restart.")


def no_such_group(invocation: Invocation, group: str) -> str:
    """Say that a group does not exist, and name a similar group if there is one."""
    from millstream import MillstreamError

    hint = ""
    with suppress(MillstreamError), invocation.admin() as admin:
        hint = suggest_name(group, (row["groupId"] for row in gateway.list_groups(admin)))
    return f"there is no group {group!r}{hint or '; `millstream group list` shows the groups'}"


def _note_members(invocation: Invocation, reset: "PartitionReset", verb: str) -> None:
    for member in reset.fenced_members:
        name = member.client_id or member.member_id
        invocation.output.note(
            f"The member {name} on {member.client_host} {verb} give up the partition."
        )
    if not reset.fenced_members:
        invocation.output.note(
            "No member owns the partition. If a consumer reads it with a manual assignment, "
            "restart that consumer."
        )
