"""Combines a group's offsets with its coordinator's judgement, and puts the result into words."""

import shlex
from collections.abc import Iterator
from math import ceil
from typing import TYPE_CHECKING, Any

from millstream.shared.units.formats import format_duration
from millstream.shared.wording import counted
from millstream_server.cli.admin import gateway
from millstream_server.cli.invocation.output import Column
from millstream_server.cluster.health_rules import is_near_deletion

if TYPE_CHECKING:
    from millstream import Admin, PartitionLag

Document = dict[str, Any]
PARTITION_COLUMNS = (
    Column("topic", "topic"),
    Column("partition", "partition", right=True, wraps=False),
    Column("committed", "committedOffset", right=True, wraps=False),
    Column("end", "highWatermark", right=True, wraps=False),
    Column("lag", "lagText", right=True, wraps=False),
    Column("member", "memberId", minor=True),
    Column("client", "clientId", minor=True),
    Column("waited", "waitedText", right=True, wraps=False),
    Column("status", "statusText", wraps=False),
    Column("generation", "generation", wide=True, right=True),
    Column("metadata", "metadata", wide=True),
)


def describe_group(admin: "Admin", name: str) -> Document:
    """Describe a group, with a row in ``offsets`` for each partition that it reads."""
    document = gateway.describe_group(admin, name)
    committed = gateway.committed_offsets(admin, name)
    owners = {
        (owned["topic"], partition): member
        for member in document["members"]
        for owned in member["owned"]
        for partition in owned["partitions"]
    }
    group = next(iter(admin.describe_lag([name], include_partitions=True).groups), None)
    partitions = (*group.partitions, *group.uncommitted_partitions) if group else ()
    judged = {(each.topic, each.partition): each for each in partitions}
    partition_ids = sorted({*committed, *owners, *judged})
    bounds = gateway.log_bounds(admin, partition_ids)
    rows = [
        _row(key, committed.get(key), bounds.get(key), owners.get(key), judged.get(key))
        for key in partition_ids
    ]
    lag = sum(row["lag"] or 0 for row in rows)
    is_known = lag or all(row["lag"] is not None for row in rows)
    possible = sum(row["possibleLag"] or row["lag"] or 0 for row in rows)
    return document | {
        "offsets": rows,
        "lag": lag if is_known and rows else None,
        "possibleLag": possible if possible > lag else None,
        "status": group.status if group else "unknown",
    }


def _row(
    partition_id: tuple[str, int],
    committed: Document | None,
    bounds: tuple[int, int] | None,
    owner: Document | None,
    judged: "PartitionLag | None",
) -> Document:
    offset = None if committed is None else committed["offset"]
    end = lag = possible = None
    if bounds is not None:
        start, end = bounds
        if offset is not None:
            lag = max(0, end - offset)
        elif end > start:
            possible = end - start
        else:
            lag = 0
    # The coordinator does not count the markers that follow a committed offset.
    if judged and (offset is None or (judged.committed_offset, judged.end_offset) == (offset, end)):
        lag = lag if judged.lag_records is None else judged.lag_records
    return {
        "topic": partition_id[0],
        "partition": partition_id[1],
        "committedOffset": offset,
        "highWatermark": end,
        "lag": lag,
        "possibleLag": possible,
        "lagMs": judged and judged.lag_ms,
        "status": judged.status if judged else "unknown",
        "firstWaitingOffset": judged and judged.first_waiting_offset,
        "deletionInMs": judged and judged.deletion_in_ms,
        "deletedRecords": judged.deleted_records if judged else 0,
        "memberId": None if owner is None else owner["memberId"],
        "clientId": None if owner is None else owner["clientId"],
        "generation": None if committed is None else committed.get("generation"),
        "metadata": None if committed is None else committed.get("metadata"),
    }


def with_texts(measured: Document) -> Document:
    """Return a group or a row with the texts of its columns."""
    lag, possible, waited_ms = measured["lag"], measured["possibleLag"], measured.get("lagMs")
    if possible and possible != lag:
        lag_text = f"{lag} to {possible}" if lag else f"up to {possible}"
    else:
        lag_text = "unknown" if lag is None else str(lag)
    return measured | {
        "lagText": lag_text,
        # The time counts from a periodic sample, so its milliseconds mean nothing.
        "waitedText": format_duration(ceil(waited_ms / 1000) * 1000) if waited_ms else None,
        "statusText": measured["status"].replace("_", " "),
    }


def explanations(group: Document) -> Iterator[str]:
    """Yield a note on each problem of a group, with the next step."""
    name, rows = group["groupId"], group["offsets"]
    if unknown := [row for row in rows if row["possibleLag"]]:
        yield (
            f"the position of {name} is unknown in {counted(len(unknown), 'partition')} without a "
            "committed offset; with auto.offset.reset=earliest, all their records are waiting"
        )
    if stuck := [row for row in rows if row["status"] == "stuck"]:
        row = max(stuck, key=lambda row: row["lagMs"] or 0)
        yield (
            f"{name} is stuck in {_place(row)}; see the first uncommitted record with `millstream "
            f"record show {row['topic']} -p {row['partition']} -o {row['firstWaitingOffset']}`, "
            f"and `millstream group describe {shlex.quote(name)} --history` for crashes"
        )
    if deleted := sum(row["deletedRecords"] for row in rows):
        yield f"{counted(deleted, 'record')} left the log before {name} had read them"
    if endangered := [row for row in rows if _is_endangered(row)]:
        row = min(endangered, key=lambda row: row["deletionInMs"])
        time_ms = row["deletionInMs"]
        when = f"in {format_duration(time_ms)}" if time_ms else "at any time"
        yield f"retention may delete unread records of {_place(row)} {when}"


def _is_endangered(row: Document) -> bool:
    left_ms = row["deletionInMs"]
    return left_ms is not None and is_near_deletion(row["lagMs"] or 0, left_ms)


def _place(row: Document) -> str:
    return f"{row['topic']}:{row['partition']}"
