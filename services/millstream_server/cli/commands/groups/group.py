"""``millstream group``: list, describe, delete and offset-delete."""

import shlex
from datetime import UTC, datetime
from typing import Annotated, Any

import typer

from millstream_server.cli.admin import gateway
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
_LAG_COLUMNS = (
    Column("topic", "topic"),
    Column("partition", "partition", right=True),
    Column("committed", "committedOffset", right=True),
    Column("end", "highWatermark", right=True),
    Column("lag", "lag", right=True),
    Column("member", "memberId"),
    Column("client", "clientId"),
    Column("generation", "generation", wide=True, right=True),
    Column("metadata", "metadata", wide=True),
)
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
    Column("what happened", "reason"),
    Column("member", "memberId"),
    Column("client", "clientId"),
    Column("topics", "topics"),
    Column("epoch", "groupEpoch", right=True),
)


def list_groups(
    invocation: Invocation,
    lag: Annotated[
        bool, typer.Option("--lag", help="Show the total lag of each group, in records.")
    ] = False,
) -> None:
    """List the consumer groups."""
    columns: tuple[Column, ...] = _LIST_COLUMNS
    with invocation.admin() as admin:
        rows = gateway.list_groups(admin)
        if lag:
            columns = (*columns, Column("lag", "lag", right=True))
            for row in rows:
                row["lag"] = total_lag(describe_group(admin, row["groupId"]))
    invocation.output.show(rows, Table(columns, rows, empty="No groups."))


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
    """Show the state, committed offsets and lag of groups."""
    documents, tables = [], []
    with invocation.admin() as admin:
        for name in groups:
            document = describe_group(admin, name)
            documents.append(document)
            total = total_lag(document)
            title = (
                f"{name}: {document['state']}, members {len(document['members'])}, "
                f"epoch {document['groupEpoch']}, lag {total}"
            )
            rows = document["offsets"]
            tables.append(Table(_LAG_COLUMNS, rows, title, empty=f"{title}; no committed offsets."))
            if members:
                rows = [_member_row(member) for member in document["members"]]
                tables.append(Table(_MEMBER_COLUMNS, rows, f"Members of {name}", "No members."))
            if history:
                rows = [_change_row(change) for change in document["history"]]
                tables.append(Table(_CHANGE_COLUMNS, rows, f"History of {name}", "No changes."))
    invocation.output.show(documents, *tables)
    for name, document in zip(groups, documents, strict=True):
        if pending := document["pendingOffsets"]:
            invocation.output.note(
                f"an open transaction has offsets of {name} for {_partitions_text(pending)}, and a "
                "new owner of these partitions waits until it ends; see `millstream transaction "
                f"list --group {shlex.quote(name)}`"
            )


def total_lag(group: dict[str, Any]) -> int:
    """Return the sum of the partition lags in a result of ``describe_group``."""
    return sum(row["lag"] or 0 for row in group["offsets"])


def describe_group(admin: Any, name: str) -> dict[str, Any]:
    """Describe a group, with a row for each partition that is assigned or has a committed
    offset."""
    document = gateway.describe_group(admin, name)
    committed = gateway.committed_offsets(admin, name)
    owners = {
        (owned["topic"], partition): member
        for member in document["members"]
        for owned in member["owned"]
        for partition in owned["partitions"]
    }
    partition_ids = sorted({*committed, *owners})
    bounds = gateway.log_bounds(admin, partition_ids)
    document["offsets"] = [
        _lag_row(
            partition_id,
            committed.get(partition_id),
            bounds.get(partition_id),
            owners.get(partition_id),
        )
        for partition_id in partition_ids
    ]
    if total_lag(document):
        _exclude_markers(admin, name, document["offsets"])
    return document


def _exclude_markers(admin: Any, name: str, rows: list[dict[str, Any]]) -> None:
    """Use the coordinator's lag wherever it was measured at the same offsets. It does not count the
    transaction markers and aborted records that directly follow a committed offset."""
    from millstream import UnsupportedError

    try:
        report = admin.describe_lag([name], include_partitions=True)
    except UnsupportedError:  # Nodes of 0.2.0 have neither the call nor transactions.
        return
    measured = {
        (
            partition.topic,
            partition.partition,
            partition.committed_offset,
            partition.end_offset,
        ): partition.lag_records
        for group in report.groups
        for partition in group.partitions
    }
    for row in rows:
        offsets = (row["topic"], row["partition"], row["committedOffset"], row["highWatermark"])
        row["lag"] = measured.get(offsets, row["lag"])


def _lag_row(
    partition_id: tuple[str, int],
    committed: dict[str, Any] | None,
    bounds: tuple[int, int] | None,
    owner: dict[str, Any] | None,
) -> dict[str, Any]:
    offset = None if committed is None else committed["offset"]
    end = None if bounds is None else bounds[1]
    return {
        "topic": partition_id[0],
        "partition": partition_id[1],
        "committedOffset": offset,
        "highWatermark": end,
        "lag": None if offset is None or end is None else max(0, end - offset),
        "memberId": None if owner is None else owner["memberId"],
        "clientId": None if owner is None else owner["clientId"],
        "generation": None if committed is None else committed.get("generation"),
        "metadata": None if committed is None else committed.get("metadata"),
    }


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
