"""``millstream queue alter``, ``reset``, ``purge`` and ``delete``."""

from typing import TYPE_CHECKING, Annotated, Any

import typer

from millstream.shared.wording import counted
from millstream_server.cli.admin.documents import document
from millstream_server.cli.commands.groups import reset as group_reset
from millstream_server.cli.commands.groups.reset_plan import ResetTarget, parse_topic_choice
from millstream_server.cli.commands.queues.arguments import QUEUE
from millstream_server.cli.commands.queues.reports import note_undecided_settings, settings_table
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Column, Table
from millstream_server.cli.invocation.properties import parse_assignments
from millstream_server.cli.invocation.wall_clock import now_ms

if TYPE_CHECKING:
    from millstream import Admin, OffsetSpec, QueueInfo

_RESET_COLUMNS = (
    Column("topic", "topic"),
    Column("partition", "partition", right=True),
    Column("start", "startOffset", right=True),
    Column("new offset", "offset", right=True),
)


def alter(
    invocation: Invocation,
    group: QUEUE,
    changes: Annotated[
        list[str] | None,
        typer.Option(
            "--set",
            metavar="NAME=VALUE",
            help="Change a setting. `millstream queue describe --settings` lists them.",
        ),
    ] = None,
    unset: Annotated[
        list[str] | None,
        typer.Option("--unset", metavar="NAME", help="Return a setting to its default."),
    ] = None,
    dead_letters: Annotated[
        list[str] | None,
        typer.Option(
            "--dead-letters",
            metavar="TOPIC=NAME",
            help="Write the failed records of TOPIC to the topic NAME. With an empty NAME, they "
            "are discarded.",
        ),
    ] = None,
) -> None:
    """Change the settings or the dead-letter topics of a queue, which is created if necessary.

    A worker that has its own value for a setting stores that value when it starts. For example:

        millstream queue alter senders --set share.delivery.count.limit=10
    """
    settings = {**parse_assignments(changes or (), "--set"), **dict.fromkeys(unset or ())}
    topics = parse_assignments(dead_letters or (), "--dead-letters")
    if not settings and not topics:
        raise UsageError("there is nothing to change: pass --set, --unset or --dead-letters")
    with invocation.admin() as admin:
        verb = "change" if _find(admin, group) else "create"
        result = admin.alter_queue(
            group, settings, dead_letter_topics=topics, validate_only=invocation.dry_run
        )
    invocation.output.show(document(result), settings_table(result))
    note_undecided_settings(invocation, result)
    invocation.output.note(f"{f'would {verb}' if invocation.dry_run else f'{verb}d'} {group}")


def reset(
    invocation: Invocation,
    group: QUEUE,
    topics: Annotated[
        list[str] | None,
        typer.Option(
            "-t",
            "--topic",
            metavar="TOPIC[:N,...]",
            help="Reset this topic, or some of its partitions, such as `emails:0,1`. The default "
            "is every topic of the queue.",
        ),
    ] = None,
    to_earliest: group_reset.TO_EARLIEST = False,
    to_latest: group_reset.TO_LATEST = False,
    to_offset: group_reset.TO_OFFSET = None,
    to_datetime: group_reset.TO_DATETIME = "",
    by_duration: group_reset.BY_DURATION = "",
    execute: group_reset.EXECUTE = False,
) -> None:
    """Move a queue that has no workers to other offsets.

    All earlier records then count as finished, and all later ones are delivered, even if they were
    accepted before. Without `--execute`, the command only shows the new offsets.
    """
    from millstream import TopicPartition

    given = {
        "to_earliest": to_earliest,
        "to_latest": to_latest,
        "to_offset": to_offset,
        "to_datetime": to_datetime,
        "by_duration": by_duration,
    }
    to = _position(group_reset.choose_target(given, now_ms()))
    try:
        choices = [parse_topic_choice(text) for text in topics or ()]
    except ValueError as error:
        raise UsageError(str(error)) from None
    done = execute and not invocation.dry_run
    with invocation.admin() as admin:
        queue = _find(admin, group) if choices else admin.describe_queue(group)
        places: list[Any] = [] if choices or queue is None else list(queue.topics)
        for topic, numbers in choices:
            places += [topic] if numbers is None else [TopicPartition(topic, n) for n in numbers]
        if not places:
            raise CommandError(f"{group} has read no topic yet: specify one with --topic")
        offsets = admin.reset_queue(group, dict.fromkeys(places, to), validate_only=not done)
    known = queue.partitions if queue else ()
    starts = {(one.topic, one.partition): one.start_offset for one in known}
    rows = [
        {**document(place), "startOffset": starts.get(place), "offset": offset}
        for place, offset in sorted(offsets.items())
    ]
    invocation.output.show(rows, Table(_RESET_COLUMNS, rows))
    if not done:
        invocation.output.note("Nothing was changed: pass --execute to apply these offsets.")
    elif queue is None:
        invocation.output.note(f"created {group}")


def _position(target: ResetTarget) -> "int | OffsetSpec":
    from millstream import OffsetSpec

    if target.kind == "offset":
        return target.number
    return OffsetSpec.at(target.number) if target.kind == "time" else OffsetSpec(target.kind)


def _find(admin: "Admin", group: str) -> "QueueInfo | None":
    from millstream import UnknownGroupError

    try:
        return admin.describe_queue(group)
    except UnknownGroupError:
        return None


def purge(
    invocation: Invocation,
    group: QUEUE,
    topics: Annotated[
        list[str] | None,
        typer.Option("-t", "--topic", metavar="TOPIC", help="Purge only this topic."),
    ] = None,
) -> None:
    """Discard the waiting and the delayed records of a queue.

    Workers may be running, and keep the records that they hold. Dead letters remain, and other
    queues on the same topics are not affected.
    """
    with invocation.admin() as admin:
        queue = admin.describe_queue(group)
        if unknown := sorted(set(topics or ()) - set(queue.topics)):
            raise CommandError(f"{group} does not read {', '.join(unknown)}")
        chosen = topics or queue.topics
        count = sum(one.depth - one.in_progress for one in queue.partitions if one.topic in chosen)
        details = f"{counted(count, 'record')} of {group}"
        if invocation.dry_run:
            invocation.output.note(f"would discard {details}")
            return
        invocation.confirm(f"Discard {details}?")
        count = admin.purge_queue(group, chosen)
    invocation.output.note(f"discarded {counted(count, 'record')} of {group}")


def delete(
    invocation: Invocation,
    group: QUEUE,
    topics: Annotated[
        list[str] | None,
        typer.Option(
            "-t", "--topic", metavar="TOPIC", help="Delete only the queue's state in this topic."
        ),
    ] = None,
) -> None:
    """Delete a queue that has no workers.

    The records and the dead letters stay in their topics, until their retention deletes them. A
    worker that starts later creates a new queue, which may deliver all records again.
    """
    with invocation.admin() as admin:
        queue = admin.describe_queue(group)
        if unknown := sorted(set(topics or ()) - set(queue.topics)):
            raise CommandError(f"{group} does not read {', '.join(unknown)}")
        subject = f"the state of {group} in {', '.join(topics)}" if topics else group
        depth = sum(one.depth for one in queue.partitions if not topics or one.topic in topics)
        details = f"{subject}, with {counted(depth, 'unfinished record')}"
        if queue.dead_letters_waiting and not topics:
            details += f" and {counted(queue.dead_letters_waiting, 'waiting dead letter')}"
        if invocation.dry_run:
            invocation.output.note(f"would delete {details}")
            return
        invocation.confirm(f"Delete {details}?")
        admin.delete_queue(group, topics or ())
    invocation.output.note(f"deleted {subject}")
