"""``millstream queue list`` and ``describe``."""

import shlex
from collections.abc import Iterator, Sequence
from itertools import groupby
from operator import itemgetter
from typing import TYPE_CHECKING, Annotated, Any

import typer

from millstream.shared.units.formats import format_duration
from millstream.shared.wording import counted
from millstream_server.cli.admin.documents import document
from millstream_server.cli.commands.queues.arguments import QUEUE
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Column, Table
from millstream_server.runtime.text.code_spans import as_code

if TYPE_CHECKING:
    from millstream import QueueInfo, QueueSetting

_BACKLOG_COLUMNS = (
    Column("depth", "depth", right=True),
    Column("oldest", "oldest", right=True),
    Column("in progress", "inProgress", right=True),
    Column("delayed", "delayed", right=True),
)
_LIST_COLUMNS = (
    Column("queue", "groupId"),
    Column("topics", "topics", stacks=True),
    Column("workers", "memberCount", right=True),
    *_BACKLOG_COLUMNS,
    Column("dead letters", "deadLettersWaiting", right=True),
    Column("coordinator", "coordinatorId", wide=True, right=True),
)
_PARTITION_COLUMNS = (
    Column("topic", "topic"),
    Column("partition", "partition", right=True),
    *_BACKLOG_COLUMNS,
    Column("accepted", "accepted", right=True),
    Column("dead", "deadLetters", wide=True, right=True),
    Column("discarded", "discarded", wide=True, right=True),
    Column("expired", "expired", wide=True, right=True),
    Column("start", "startOffset", wide=True, right=True),
    Column("end", "endOffset", wide=True, right=True),
)
_TOPIC_COLUMNS = (Column("topic", "topic"), *_BACKLOG_COLUMNS)
_DEAD_LETTER_COLUMNS = (
    Column("dead-letter topic", "topic"),
    Column("for", "sources"),
    Column("waiting", "waiting", right=True),
)
_MEMBER_COLUMNS = (
    Column("worker", "memberId"),
    Column("client", "clientId"),
    Column("host", "clientHost"),
    Column("in progress", "inProgress", right=True),
    Column("topics", "topics", wide=True),
)
_SETTING_COLUMNS = (
    Column("setting", "name"),
    Column("value", "value"),
    Column("default", "isDefault"),
)


def list_queues(invocation: Invocation) -> None:
    """List the queues with their depth, their oldest record and their waiting dead letters.

    The depth counts all unfinished records, including the delayed ones and those in progress. A
    queue with several topics also has a row for each of them.
    """
    with invocation.admin() as admin:
        report = admin.list_queues()
    documents = document(report.queues)
    rows = [row for queue in documents for row in _queue_rows(queue)]
    invocation.output.show(documents, Table(_LIST_COLUMNS, rows, empty="No queues."))
    for problem in report.problems:
        invocation.output.warn(f"warning: queues may be missing: {problem}")
    for queue in report.queues:
        for warning in _warnings(queue):
            invocation.output.warn(warning)


def describe(
    invocation: Invocation,
    group: QUEUE,
    members: Annotated[bool, typer.Option("--members", help="Show the workers.")] = False,
    settings: Annotated[bool, typer.Option("--settings", help="Show the settings.")] = False,
) -> None:
    """Show the backlog of a queue in each partition, and its dead letters."""
    with invocation.admin() as admin:
        queue = admin.describe_queue(group)
    found = document(queue)
    title = f"{group}: {counted(queue.member_count, 'worker')}, depth {queue.depth:,}"
    rows = list(map(_with_age, found["partitions"]))
    tables = [Table(_PARTITION_COLUMNS, rows, title, f"{title}; it has read no topic yet.")]
    if 1 < len(topics := _topic_rows(found["partitions"])) < len(rows):
        tables.append(Table(_TOPIC_COLUMNS, topics))
    if dead_letters := _dead_letter_rows(queue):
        tables.append(Table(_DEAD_LETTER_COLUMNS, dead_letters))
    if members:
        tables.append(Table(_MEMBER_COLUMNS, found["members"], empty="No workers."))
    if settings:
        tables.append(settings_table(queue.settings))
    invocation.output.show(found, *tables)
    if settings:
        note_undecided_settings(invocation, queue.settings)
    for warning in _warnings(queue):
        invocation.output.warn(warning)
    for note in _notes(queue):
        invocation.output.note(note)


def settings_table(settings: Sequence["QueueSetting"]) -> Table:
    """Return the table of a queue's settings."""
    return Table(_SETTING_COLUMNS, document(settings))


def note_undecided_settings(invocation: Invocation, settings: Sequence["QueueSetting"]) -> None:
    """Explain the setting that a queue does not list before its first worker has started."""
    from millstream_server.queues.state.settings import ISOLATION_LEVEL

    if ISOLATION_LEVEL not in {setting.name for setting in settings}:
        invocation.output.note(
            f"the first worker decides {ISOLATION_LEVEL}: by default, a Python or gRPC worker "
            "reads committed records, and a Kafka client all records"
        )


def _queue_rows(queue: dict[str, Any]) -> list[dict[str, Any]]:
    topics = _topic_rows(queue["partitions"])
    if len(topics) < 2:
        return [_with_age(queue)]
    return [
        {**_with_age(queue), "topics": f"(all {len(topics)})"},
        *({**row, "groupId": queue["groupId"], "topics": row["topic"]} for row in topics),
    ]


def _topic_rows(partitions: Sequence[dict[str, Any]]) -> list[dict[str, Any]]:
    rows = []
    for topic, grouped in groupby(partitions, itemgetter("topic")):
        own = list(grouped)
        totals = {key: sum(one[key] for one in own) for key in ("depth", "inProgress", "delayed")}
        ages_ms = (one["oldestAgeMs"] for one in own if one["oldestAgeMs"] is not None)
        rows.append({"topic": topic, "oldestAgeMs": max(ages_ms, default=None), **totals})
    return list(map(_with_age, rows))


def _with_age(row: dict[str, Any]) -> dict[str, Any]:
    age_ms = row["oldestAgeMs"]
    return {**row, "oldest": None if age_ms is None else format_duration(age_ms)}


def _dead_letter_rows(queue: "QueueInfo") -> list[dict[str, Any]]:
    waiting = {one.topic: one.waiting for one in queue.dead_letter_backlogs if one.waiting}
    return [
        {
            "topic": name,
            "sources": [topic for topic, to in queue.dead_letter_topics.items() if to == name],
            "waiting": waiting.get(name, 0),
        }
        for name in sorted({*waiting, *queue.dead_letter_topics.values()})
    ]


def _warnings(queue: "QueueInfo") -> Iterator[str]:
    if silent := [one for one in queue.partitions if one.end_offset is None]:
        yield (
            f"warning: the depth of {queue.group_id} may be higher, because no leader responded "
            f"for {counted(len(silent), 'partition')}, such as {silent[0].topic}:"
            f"{silent[0].partition}"
        )
    blocked = {one.problem: one for one in reversed(queue.partitions) if one.problem}
    for problem, one in blocked.items():
        place = as_code(f"{one.topic}:{one.partition}")
        yield f"warning: queue {as_code(queue.group_id)} {problem} (partition {place})"


def _notes(queue: "QueueInfo") -> Iterator[str]:
    name = shlex.quote(queue.group_id)
    if queue.dead_letters_waiting:
        yield (
            f"`millstream queue dead-letters {name}` shows the dead letters with their errors, and "
            f"`millstream queue retry {name}` sends them again"
        )
    if count := sum(one.discarded for one in queue.partitions):
        yield (
            f"the queue has discarded {counted(count, 'failed record')} without a dead-letter "
            f"topic; `millstream queue alter {name} --dead-letters TOPIC=NAME` sets one"
        )
    if count := sum(one.expired for one in queue.partitions):
        yield f"retention or a trim has deleted {counted(count, 'record')} before they finished"
