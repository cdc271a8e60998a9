"""``millstream group``: list, describe, delete and offset-delete."""

import shlex
from datetime import UTC, datetime
from typing import Annotated, Any

import typer

from millstream.shared.wording import counted
from millstream_server.cli.admin import gateway
from millstream_server.cli.commands.groups import lag_report
from millstream_server.cli.commands.groups.reset_plan import is_chosen, parse_topic_choice
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_group
from millstream_server.cli.invocation.output import Column, Table
from millstream_server.cli.invocation.suggestions import suggest_topic

_GROUP = Annotated[
    str,
    typer.Argument(
        metavar="GROUP", help="The ID of the consumer group.", autocompletion=complete_group
    ),
]
_GROUPS = Annotated[
    list[str],
    typer.Argument(
        metavar="GROUP", help="The IDs of the consumer groups.", autocompletion=complete_group
    ),
]
_LIST_COLUMNS = (
    Column("group", "groupId"),
    Column("state", "state"),
    Column("members", "memberCount", right=True),
)
_LAG_COLUMNS = (Column("lag", "lagText", right=True), Column("status", "statusText"))
_MEMBER_COLUMNS = (
    Column("member", "memberId"),
    Column("client", "clientId"),
    Column("host", "clientHost"),
    Column("epoch", "memberEpoch", right=True),
    Column("owns", "ownedText"),
    Column("should own", "targetText"),
    Column("instance", "instanceId", wide=True),
    Column("topics", "topics", wide=True),
)


_CHANGE_COLUMNS = (
    Column("time", "time"),
    Column("what happened", "reason", wraps=False),
    Column("member", "memberId"),
    Column("client", "clientId"),
    Column("topics", "topics"),
    Column("epoch", "groupEpoch", right=True),
)


def list_groups(
    invocation: Invocation,
    lag: Annotated[
        bool,
        typer.Option("--lag", help="Show the total lag of each group in records, and its status."),
    ] = False,
) -> None:
    """List the consumer groups."""
    columns: tuple[Column, ...] = _LIST_COLUMNS
    with invocation.admin() as admin:
        rows = gateway.list_groups(admin)
        if lag:
            columns = (*columns, *_LAG_COLUMNS)
            for row in rows:
                group = lag_report.describe_group(admin, row["groupId"])
                row.update({key: group[key] for key in ("lag", "possibleLag", "status")})
    shown = [lag_report.with_texts(row) for row in rows] if lag else rows
    invocation.output.show(rows, Table(columns, shown, empty="No groups."))


def describe(
    invocation: Invocation,
    groups: _GROUPS,
    members: Annotated[
        bool, typer.Option("--members", help="Show the members and their assigned partitions.")
    ] = False,
    history: Annotated[
        bool,
        typer.Option(
            "--history",
            help="Show the causes of recent rebalances, such as members that joined, left or "
            "timed out.",
        ),
    ] = False,
) -> None:
    """Show the state, committed offsets and lag of groups.

    The status of a partition is keeping up, catching up, falling behind, stuck, no consumer, or
    unknown.
    """
    documents, tables = [], []
    with invocation.admin() as admin:
        for name in groups:
            document = lag_report.describe_group(admin, name)
            documents.append(document)
            texts = lag_report.with_texts(document)
            title = (
                f"{name}: {document['state']}, {counted(len(document['members']), 'member')}, "
                f"epoch {document['groupEpoch']}, lag {texts['lagText']}"
            )
            if document["status"] != "unknown":
                title += f", {texts['statusText']}"
            rows = [lag_report.with_texts(row) for row in document["offsets"]]
            empty = f"{title}; no committed offsets."
            tables.append(Table(lag_report.PARTITION_COLUMNS, rows, title, empty))
            if members:
                rows = [_member_row(member) for member in document["members"]]
                tables.append(Table(_MEMBER_COLUMNS, rows, f"Members of {name}", "No members."))
            if history:
                rows = [_change_row(change) for change in document["history"]]
                tables.append(Table(_CHANGE_COLUMNS, rows, f"History of {name}", "No changes."))
    invocation.output.show(documents, *tables)
    for name, document in zip(groups, documents, strict=True):
        for note in lag_report.explanations(document):
            invocation.output.note(note)
        if pending := document["pendingOffsets"]:
            invocation.output.note(
                f"an open transaction has offsets of {name} for {_partitions_text(pending)}, and a "
                "new owner of these partitions waits until it ends; see `millstream transaction "
                f"list --group {shlex.quote(name)}`"
            )


def _member_row(member: dict[str, Any]) -> dict[str, Any]:
    return {
        **member,
        "ownedText": _partitions_text(member["owned"]),
        "targetText": _partitions_text(member["target"]),
    }


def _change_row(change: dict[str, Any]) -> dict[str, Any]:
    at = datetime.fromtimestamp(change["timestampMs"] / 1000, UTC)
    return {**change, "time": f"{at:%Y-%m-%d %H:%M:%SZ}", "topics": " ".join(change["topics"])}


def _partitions_text(topics: list[dict[str, Any]]) -> str:
    return " ".join(
        f"{topic['topic']}:{','.join(map(str, topic['partitions']))}" for topic in topics
    )


def delete(invocation: Invocation, groups: _GROUPS) -> None:
    """Delete groups and their committed offsets."""
    with invocation.admin() as admin:
        for name in groups:
            gateway.describe_group(admin, name)
        if invocation.dry_run:
            invocation.output.note(f"would delete {', '.join(groups)}")
            return
        invocation.confirm(f"Delete {', '.join(groups)} with all committed offsets?")
        gateway.delete_groups(admin, groups)
    invocation.output.note(f"deleted {', '.join(groups)}")


def offset_delete(
    invocation: Invocation,
    group: _GROUP,
    topics: Annotated[
        list[str],
        typer.Option(
            "-t",
            "--topic",
            metavar="TOPIC[:N,...]",
            help="Delete the offsets of this topic, or of some of its partitions, such as "
            "`orders:0,1`.",
        ),
    ],
) -> None:
    """Delete a group's committed offsets for some topics.

    The command fails if a member of the group subscribes to one of the topics.
    """
    try:
        choices = [parse_topic_choice(text) for text in topics]
    except ValueError as error:
        raise UsageError(str(error)) from None
    with invocation.admin() as admin:
        committed = gateway.committed_offsets(admin, group)
        partition_ids = [
            (topic, number)
            for topic, number in sorted(committed)
            if is_chosen((topic, number), choices)
        ]
        shown = ", ".join(f"{topic}:{number}" for topic, number in partition_ids)
        if not partition_ids:
            known = {topic for topic, _ in committed}
            hints = (suggest_topic(topic, known) for topic, _ in choices)
            invocation.output.note(f"there are no committed offsets{next(filter(None, hints), '')}")
            return
        if invocation.dry_run:
            invocation.output.note(f"would delete the offsets of {shown}")
            return
        invocation.confirm(f"Delete the committed offsets of {group} for {shown}?")
        gateway.delete_offsets(admin, group, partition_ids)
    invocation.output.note(f"deleted the offsets of {shown}")
