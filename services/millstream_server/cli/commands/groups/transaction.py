"""``millstream transaction``: list, describe and abort."""

import shlex
from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated, Any

import typer

from millstream.shared.units import parse_duration_ms, reject_months
from millstream.shared.units.formats import format_duration
from millstream.shared.wording import counted, plural
from millstream_server.cli.admin import gateway
from millstream_server.cli.admin.documents import document
from millstream_server.cli.commands.security.lifetimes import time_text
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import (
    complete_group,
    complete_topic,
    complete_transactional_id,
)
from millstream_server.cli.invocation.output import Column, Table
from millstream_server.cli.invocation.wall_clock import now_ms

if TYPE_CHECKING:
    from millstream import HangingTransaction, TransactionInfo

_UNFINISHED = ("ongoing", "prepare_commit", "prepare_abort")
_COLUMNS = (
    Column("transactional id", "transactionalId"),
    Column("state", "state"),
    Column("open for", "age", right=True),
    Column("timeout", "timeout", right=True),
    Column("topics", "topics"),
    Column("groups", "groupIds"),
    Column("producer", "producerId", wide=True, right=True),
    Column("epoch", "producerEpoch", wide=True, right=True),
    Column("coordinator", "coordinatorId", wide=True, right=True),
    Column("changed", "changed", wide=True),
)
_HANGING_COLUMNS = (
    Column("topic", "topic"),
    Column("partition", "partition", right=True),
    Column("start offset", "startOffset", right=True),
    Column("open for", "age", right=True),
    Column("producer", "producerId", right=True),
    Column("epoch", "producerEpoch", right=True),
    Column("began", "began", wide=True),
)
_FIELD_COLUMNS = (Column("field", "field"), Column("value", "value"))
_MEANINGS = {
    "empty": "the producer has not begun a transaction yet",
    "ongoing": "a transaction is open",
    "prepare_commit": "committed; the coordinator is writing the markers",
    "prepare_abort": "aborted; the coordinator is writing the markers",
    "complete_commit": "the last transaction is committed",
    "complete_abort": "the last transaction is aborted",
}

_TOPICS = Annotated[
    list[str] | None,
    typer.Option(
        "-t",
        "--topic",
        metavar="TOPIC",
        help="Only the transactions in this topic, or in the topics of a glob pattern.",
        autocompletion=complete_topic,
    ),
]


def _complete_state(incomplete: str) -> list[str]:
    return [state for state in _MEANINGS if state.startswith(incomplete)]


def list_transactions(
    invocation: Invocation,
    every_id: Annotated[
        bool,
        typer.Option(
            "-a", "--all", help="Include the transactional IDs without an unfinished transaction."
        ),
    ] = False,
    states: Annotated[
        list[str] | None,
        typer.Option(
            "--state",
            metavar="STATE",
            help="Only this state: `empty`, `ongoing`, `prepare_commit`, `prepare_abort`, "
            "`complete_commit` or `complete_abort`.",
            autocompletion=_complete_state,
        ),
    ] = None,
    topics: _TOPICS = None,
    groups: Annotated[
        list[str] | None,
        typer.Option(
            "-g",
            "--group",
            metavar="GROUP",
            help="Only the transactions with offsets of this consumer group.",
            autocompletion=complete_group,
        ),
    ] = None,
    older_than: Annotated[
        str,
        typer.Option(
            "--older-than",
            metavar="DURATION",
            help="Only the transactions that have been open for this long, such as `5m`.",
        ),
    ] = "",
    hanging: Annotated[
        bool,
        typer.Option(
            "--hanging",
            help="List the hanging transactions instead: those that are open in a partition, but "
            "that no coordinator will end.",
        ),
    ] = False,
) -> None:
    """List the unfinished transactions.

    A consumer with the isolation level `read_committed` waits at the start of the oldest unfinished
    transaction in each partition. For example:

        millstream transaction list --topic orders --older-than 5m
        millstream transaction list --hanging
    """
    min_duration_ms = _duration_ms(older_than)
    if hanging:
        if every_id or states or groups or older_than:
            raise UsageError(
                "--hanging cannot be combined with --all, --state, --group or --older-than"
            )
        _list_hanging(invocation, topics or ())
        return
    if every_id and (states or topics or groups or older_than):
        raise UsageError("--all cannot be combined with --state, --topic, --group or --older-than")
    for state in states or ():
        if state not in _MEANINGS:
            raise UsageError(f"--state {state} is unknown: use one of {', '.join(_MEANINGS)}")
    with invocation.admin() as admin:
        names = {topic["name"] for topic in gateway.select_topics(admin, topics or ())}
        found = admin.list_transactions(
            () if every_id else states or _UNFINISHED, min_duration_ms=min_duration_ms
        )
    if topics:
        found = [
            transaction
            for transaction in found
            if any(each.topic in names for each in transaction.partitions)
        ]
    if groups:
        found = [
            transaction
            for transaction in found
            if not set(groups).isdisjoint(transaction.group_ids)
        ]
    if every_id or states:
        empty = "No transactional IDs." if every_id else "No transactional ID matches."
    elif groups or older_than:
        empty = "No unfinished transaction matches."
    else:
        empty = (
            f"No unfinished transaction{' matches' if topics else 's'}. If consumers stop although "
            "a topic grows, run `millstream transaction list --hanging`."
        )
    rows = [_row(transaction) for transaction in found]
    invocation.output.show(document(found), Table(_COLUMNS, rows, empty=empty))


def _duration_ms(text: str) -> int | None:
    if not text:
        return None
    try:
        reject_months(text)
        return parse_duration_ms(text)
    except (ValueError, OverflowError) as error:
        raise UsageError(f"--older-than: {error}") from None


def _list_hanging(invocation: Invocation, topics: Sequence[str]) -> None:
    found = _find_hanging(invocation, topics)
    invocation.output.show(document(found), _hanging_table(found))
    if found and invocation.output.prints_tables:
        options = "".join(f" --topic {shlex.quote(topic)}" for topic in topics)
        invocation.output.note(
            f"`millstream transaction abort --hanging{options}` aborts "
            f"{plural(len(found), 'it', 'them')}"
        )


def _find_hanging(invocation: Invocation, topics: Sequence[str]) -> "list[HangingTransaction]":
    with invocation.admin() as admin:
        names = [topic["name"] for topic in gateway.select_topics(admin, topics)]
        return admin.list_hanging_transactions(names)


def describe(
    invocation: Invocation,
    transactional_ids: Annotated[
        list[str],
        typer.Argument(
            metavar="ID", help="The transactional IDs.", autocompletion=complete_transactional_id
        ),
    ],
) -> None:
    """Show the current or last transaction of transactional IDs, with its partitions and groups."""
    with invocation.admin() as admin:
        found = [
            admin.describe_transaction(transactional_id) for transactional_id in transactional_ids
        ]
    invocation.output.show(document(found), *map(_description, found))


def abort(
    invocation: Invocation,
    transactional_id: Annotated[
        str | None,
        typer.Argument(
            metavar="ID", help="The transactional ID.", autocompletion=complete_transactional_id
        ),
    ] = None,
    hanging: Annotated[
        bool,
        typer.Option(
            "--hanging",
            help="Abort the transactions that `millstream transaction list --hanging` shows.",
        ),
    ] = False,
    topics: _TOPICS = None,
    partition: Annotated[
        int | None,
        typer.Option(
            "-p", "--partition", metavar="N", help="Only the transactions in this partition.", min=0
        ),
    ] = None,
    start_offset: Annotated[
        int | None,
        typer.Option(
            "--start-offset",
            metavar="OFFSET",
            help="Only the transaction that starts at this offset.",
            min=0,
        ),
    ] = None,
) -> None:
    """Abort an open or hanging transaction.

    With an ID, the coordinator aborts the open transaction as its timeout would. The producer's
    commit then fails, and the producer can begin a new transaction.

    A hanging transaction has no coordinator, so it is aborted in each partition separately. The
    options `--topic`, `--partition` and `--start-offset` select among the hanging transactions. For
    example:

        millstream transaction abort billing-1
        millstream transaction abort --hanging --topic orders
    """
    if hanging == (transactional_id is not None):
        ending = ", but not both" if hanging else "; `millstream transaction list` shows the IDs"
        raise UsageError(f"name a transactional ID or pass --hanging{ending}")
    if transactional_id is None:
        _abort_hanging(invocation, topics or (), partition, start_offset)
    elif topics or partition is not None or start_offset is not None:
        raise UsageError("--topic, --partition and --start-offset require --hanging")
    else:
        _abort_open(invocation, transactional_id)


def _abort_open(invocation: Invocation, transactional_id: str) -> None:
    output = invocation.output
    with invocation.admin() as admin:
        found = admin.describe_transaction(transactional_id)
        _check_open(found)
        subject = f"the transaction of {transactional_id!r}"
        details = f"open for {_age(found.start_timestamp_ms)}"
        if found.partitions:
            details += f" in {_partitions_text(found)}"
        if invocation.dry_run:
            output.note(f"would abort {subject} ({details})")
            output.show(document(found))
            return
        invocation.confirm(f"Abort {subject} ({details})?")
        # The question may have been open for a long time.
        current = admin.describe_transaction(transactional_id)
        if current.start_timestamp_ms != found.start_timestamp_ms:
            raise CommandError(f"{subject} has ended meanwhile; nothing was changed")
        aborted = admin.abort_transaction(transactional_id)
    output.note(f"aborted {subject}")
    output.show(document(aborted))


def _check_open(found: "TransactionInfo") -> None:
    if found.state == "ongoing":
        return
    problem = f"{found.transactional_id!r} has no open transaction"
    if found.state in _UNFINISHED:
        raise CommandError(
            f"{problem}: it is {_MEANINGS[found.state]}; if that takes long, `millstream cluster "
            "health` shows which partitions reject writes"
        )
    raise CommandError(f"{problem}: its state is {found.state}")


def _abort_hanging(
    invocation: Invocation, topics: Sequence[str], partition: int | None, start_offset: int | None
) -> None:
    from millstream import MillstreamError

    output = invocation.output
    found = [
        transaction
        for transaction in _find_hanging(invocation, topics)
        if partition in (None, transaction.partition)
        and start_offset in (None, transaction.start_offset)
    ]
    if not found:
        raise CommandError(
            "no hanging transaction matches; `millstream transaction list` shows the transactions "
            "that their coordinators will end"
        )
    if output.prints_tables or invocation.dry_run:
        output.show(document(found), _hanging_table(found))
    if invocation.dry_run:
        output.note(f"would abort {_count(found)}")
        return
    invocation.confirm(
        f"Consumers with read_committed will skip the aborted records. Abort {_count(found)}?"
    )
    aborted: list[HangingTransaction] = []
    with invocation.admin() as admin:
        try:
            for transaction in found:
                done = admin.abort_hanging_transaction(
                    transaction.topic, transaction.partition, transaction.start_offset
                )
                aborted.append(done)
        except MillstreamError:
            if aborted:
                output.note(f"aborted only the first {len(aborted)} of {_count(found)}")
            raise
    output.note(f"aborted {_count(aborted)}")
    output.show(document(aborted))


def _count(found: Sequence["HangingTransaction"]) -> str:
    return counted(len(found), "hanging transaction")


def _row(found: "TransactionInfo") -> dict[str, Any]:
    return {
        **document(found),
        "age": _age(found.start_timestamp_ms),
        "timeout": format_duration(found.timeout_ms),
        "topics": sorted({partition.topic for partition in found.partitions}),
        "changed": time_text(found.update_timestamp_ms),
    }


def _description(found: "TransactionInfo") -> Table:
    began = found.start_timestamp_ms
    fields = {
        "state": f"{found.state} ({_MEANINGS.get(found.state, 'unknown to this version')})",
        "producer": f"{found.producer_id}, epoch {found.producer_epoch}",
        "began": None if began is None else f"{time_text(began)} ({_age(began)} ago)",
        "timeout": format_duration(found.timeout_ms),
        "changed": time_text(found.update_timestamp_ms),
        "partitions": _partitions_text(found),
        "groups": " ".join(found.group_ids),
        "coordinator": f"node {found.coordinator_id}",
    }
    rows = [{"field": field, "value": value} for field, value in fields.items()]
    return Table(_FIELD_COLUMNS, rows, f"Transactional ID {found.transactional_id!r}")


def _hanging_table(found: Sequence["HangingTransaction"]) -> Table:
    rows = [
        {
            **document(transaction),
            "age": _age(transaction.start_timestamp_ms),
            "began": time_text(transaction.start_timestamp_ms),
        }
        for transaction in found
    ]
    return Table(_HANGING_COLUMNS, rows, empty="No hanging transactions.")


def _partitions_text(found: "TransactionInfo") -> str:
    numbers: dict[str, list[str]] = {}
    for topic, number in found.partitions:
        numbers.setdefault(topic, []).append(str(number))
    return " ".join(f"{topic}:{','.join(of)}" for topic, of in numbers.items())


def _age(start_ms: int | None) -> str | None:
    # This machine's clock may be behind the cluster's.
    return None if start_ms is None else format_duration(max(0, now_ms() - start_ms))
