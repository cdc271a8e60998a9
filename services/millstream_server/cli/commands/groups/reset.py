"""``millstream group reset``: changes the committed offsets of a consumer group."""

from dataclasses import replace
from pathlib import Path
from typing import Annotated, Any, Literal

import typer

from millstream.shared.text_files import decode_text
from millstream.shared.units import parse_duration_ms
from millstream.shared.units.times import parse_timestamp_ms, require_zone
from millstream_server.cli.admin import gateway
from millstream_server.cli.commands.groups.offset_file import parse_offsets
from millstream_server.cli.commands.groups.one_partition import (
    IF_COMMITTED,
    note_preview,
    note_result,
    parse_if_committed,
)
from millstream_server.cli.commands.groups.reset_plan import (
    PartitionBounds,
    PlannedReset,
    ResetTarget,
    is_chosen,
    only_partition,
    parse_topic_choice,
    plan_resets,
)
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_group
from millstream_server.cli.invocation.output import Column, Table
from millstream_server.cli.invocation.wall_clock import now_ms

_COLUMNS = (
    Column("topic", "topic"),
    Column("partition", "partition", right=True),
    Column("committed", "committedOffset", right=True),
    Column("new offset", "offset", right=True),
    Column("note", "note"),
)


_TOPICS = Annotated[
    list[str] | None,
    typer.Option(
        "-t",
        "--topic",
        metavar="TOPIC[:N,...]",
        help="Reset this topic, or some of its partitions, such as `orders:0,1`. The default "
        "is every partition with a committed offset.",
    ),
]
TO_EARLIEST = Annotated[bool, typer.Option("--to-earliest", help="Reset to the log start offset.")]
TO_LATEST = Annotated[bool, typer.Option("--to-latest", help="Reset to the high watermark.")]
_TO_CURRENT = Annotated[
    bool,
    typer.Option(
        "--to-current",
        help="Keep the committed offsets, but move an out-of-range offset to the start or the end "
        "of the log.",
    ),
]
TO_OFFSET = Annotated[
    int | None, typer.Option("--to-offset", metavar="OFFSET", help="Reset to this offset.", min=0)
]
TO_DATETIME = Annotated[
    str,
    typer.Option(
        "--to-datetime",
        metavar="TIME",
        help="Reset to the first record at or after this time, such as "
        "`'yesterday 14:00 local'` or `2026-01-31T12:00Z`. It needs a zone, unless the local zone "
        "is UTC.",
    ),
]
BY_DURATION = Annotated[
    str,
    typer.Option(
        "--by-duration",
        metavar="DURATION",
        help="Reset to the first record that is at most this old, such as `2h` or `PT2H`.",
    ),
]
_SHIFT_BY = Annotated[
    int | None,
    typer.Option(
        "--shift-by", metavar="N", help="Move the offsets forward by N, or back if N is negative."
    ),
]
_FROM_FILE = Annotated[
    Path | None,
    typer.Option(
        "--from-file",
        metavar="FILE",
        help="Reset to the offsets in a file: the saved output of `millstream group "
        "describe`, or lines of `topic,partition,offset`.",
    ),
]
EXECUTE = Annotated[bool, typer.Option("--execute", help="Apply the new offsets.")]


def reset(
    invocation: Invocation,
    group: Annotated[
        str,
        typer.Argument(
            metavar="GROUP", help="The ID of the consumer group.", autocompletion=complete_group
        ),
    ],
    topics: _TOPICS = None,
    to_earliest: TO_EARLIEST = False,
    to_latest: TO_LATEST = False,
    to_current: _TO_CURRENT = False,
    to_offset: TO_OFFSET = None,
    to_datetime: TO_DATETIME = "",
    by_duration: BY_DURATION = "",
    shift_by: _SHIFT_BY = None,
    from_file: _FROM_FILE = None,
    if_committed: IF_COMMITTED = "",
    execute: EXECUTE = False,
) -> None:
    """Change the committed offsets of a group.

    Pass exactly one target, such as `--to-earliest`. A target outside the log is replaced by the
    start or the end of the log. The group must have no members, unless `--topic` names a single
    partition, such as `orders:0`. Without `--execute`, the command only shows the new offsets. For
    example:

        millstream group reset billing -t orders --by-duration 2h --execute
    """
    given: dict[str, Any] = {
        "to_earliest": to_earliest,
        "to_latest": to_latest,
        "to_current": to_current,
        "to_offset": to_offset,
        "to_datetime": to_datetime,
        "by_duration": by_duration,
        "shift_by": shift_by,
        "from_file": from_file,
    }
    target = choose_target(given, now_ms(), group)
    for note in target.notes:
        invocation.output.note(f"{from_file}: {note}")
    try:
        choices = [parse_topic_choice(text) for text in topics or ()]
    except ValueError as error:
        raise UsageError(str(error)) from None
    expected = parse_if_committed(if_committed)
    is_one_partition = only_partition(choices) is not None
    if if_committed and not is_one_partition:
        raise UsageError("--if-committed needs a single partition, such as --topic orders:0")
    with invocation.admin() as admin:
        known = _bounds(admin, group, choices, target)
        plan = plan_resets(target, known)
        if not plan:
            raise CommandError(
                f"{group} has nothing to reset: it has no committed offsets for these partitions; "
                "specify a topic with --topic"
            )
        done = execute and not invocation.dry_run
        if is_one_partition:
            _reset_one(invocation, admin, group, plan[0], expected, done=done)
            return
        if done:
            partition_ids = {(each.topic, each.partition): each.offset for each in plan}
            gateway.reset_offsets(admin, group, partition_ids)
    rows = [_row(each) for each in plan]
    invocation.output.show(rows, Table(_COLUMNS, rows))
    if not done:
        invocation.output.note("Nothing was changed: pass --execute to apply these offsets.")


def _reset_one(
    invocation: Invocation,
    admin: Any,
    group: str,
    planned: PlannedReset,
    expected: int | Literal["any"] | None,
    *,
    done: bool,
) -> None:
    """Make or preview the reset of a partition that a member may own."""
    from millstream import TopicPartition

    partition = TopicPartition(planned.topic, planned.partition)
    result = admin.reset_partition(
        group, partition, planned.offset, if_committed=expected, validate_only=not done
    )
    rows = [_row(replace(planned, committed=result.committed_offset))]
    invocation.output.show(rows, Table(_COLUMNS, rows))
    if done or result.was_done_before:
        note_result(invocation, group, result)
    else:
        note_preview(invocation, "reset", group, result, ["--to-offset", str(result.offset)])


def _row(planned: PlannedReset) -> dict[str, Any]:
    return {
        "topic": planned.topic,
        "partition": planned.partition,
        "committedOffset": planned.committed,
        "offset": planned.offset,
        "note": planned.note,
    }


def choose_target(given: dict[str, Any], now: int, group: str = "") -> ResetTarget:
    """Return the target that the options select. Raises UsageError unless there is exactly one."""
    # Not a plain truth test, because an offset or a shift of 0 is a valid value.
    asked = [
        name
        for name, value in given.items()
        if value is not None and value is not False and value != ""
    ]
    if len(asked) != 1:
        flags = ", ".join("--" + name.replace("_", "-") for name in given)
        raise UsageError(f"pass exactly one of {flags}")
    name = asked[0]
    try:
        if name == "to_datetime":
            require_zone(given[name], now)
            return ResetTarget("time", parse_timestamp_ms(given[name], now))
        if name == "by_duration":
            return ResetTarget("time", now - parse_duration_ms(given[name]))
        if name == "from_file":
            text = decode_text(given[name].read_bytes())
            found = parse_offsets(text, group, str(given[name]))
            return ResetTarget("listed", offsets=found.offsets, notes=found.notes)
    except (OSError, ValueError) as error:
        raise UsageError(f"--{name.replace('_', '-')}: {error}") from None
    if name == "to_offset":
        return ResetTarget("offset", given[name])
    if name == "shift_by":
        return ResetTarget("shift", given[name])
    if name == "to_earliest":
        return ResetTarget("earliest")
    return ResetTarget("latest" if name == "to_latest" else "current")


def _partitions(admin: Any, names: list[str]) -> dict[str, list[int]]:
    """Return the partition numbers of each topic. Raises UnknownTopicError."""
    return {
        topic["name"]: [partition["partition"] for partition in topic["partitions"]]
        for topic in gateway.describe_topics(admin, names)
    }


def _check_exist(admin: Any, partition_ids: list[tuple[str, int]]) -> None:
    """Raise an error that names every topic and partition that does not exist."""
    from millstream import UnknownTopicError

    known: dict[str, list[int]] = {}
    problems: list[str] = []
    names = sorted({name for name, _ in partition_ids})
    try:
        known = _partitions(admin, names)
    except UnknownTopicError:  # the error names only the first missing topic
        for name in names:
            try:
                known |= _partitions(admin, [name])
            except UnknownTopicError as error:
                problems.append(error.message.rstrip("."))
    problems += [
        f"topic {name} has no partition {number}: its last one is {len(known[name]) - 1}"
        for name, number in partition_ids
        if name in known and number >= len(known[name])
    ]
    if problems:
        message = "nothing was changed: " + "; ".join(problems)
        missing = [name for name in names if name not in known]
        if not missing:
            raise CommandError(message)
        raise UnknownTopicError(
            message, details={"topic": missing[0]} if len(problems) == 1 else {}
        )


def _bounds(
    admin: Any,
    group: str,
    choices: list[tuple[str, list[int] | None]],
    target: ResetTarget,
) -> list[PartitionBounds]:
    committed = gateway.committed_offsets(admin, group)
    partition_ids = sorted(target.offsets or committed)
    if choices and target.offsets:
        partition_ids = [
            partition_id for partition_id in partition_ids if is_chosen(partition_id, choices)
        ]
        if not partition_ids:
            raise CommandError("the file has no offsets for the partitions of --topic")
    elif choices:
        known = _partitions(admin, [name for name, _ in choices])
        partition_ids = [
            (name, number)
            for name, numbers in choices
            for number in (known[name] if numbers is None else numbers)
        ]
    if choices or target.offsets:
        _check_exist(admin, partition_ids)
    # A reset to the end must not skip the records of a transaction that is still open.
    level = gateway.COMMITTED if target.kind in ("latest", "time") else gateway.UNCOMMITTED
    bounds = gateway.log_bounds(admin, partition_ids, level)
    missing = [partition_id for partition_id in partition_ids if partition_id not in bounds]
    if missing:
        topic, number = missing[0]
        raise CommandError(f"cannot read the first and last offset of {topic}:{number}: try again")
    at_time: dict[tuple[str, int], int | None] = {}
    if target.kind == "time":
        at_time = gateway.offsets_at(admin, partition_ids, target.number, level)
    return [
        PartitionBounds(
            topic=partition_id[0],
            partition=partition_id[1],
            committed=committed[partition_id]["offset"] if partition_id in committed else None,
            beginning=bounds[partition_id][0],
            end=bounds[partition_id][1],
            at_time=at_time.get(partition_id),
        )
        for partition_id in partition_ids
    ]
