"""``millstream partition``: elect leaders, reassign replicas, list reassignments."""

import re
from collections.abc import Sequence
from typing import Annotated, Any

import typer

from millstream_server.cli.admin import gateway
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Column, Table

_PARTITIONS = Annotated[
    list[str] | None,
    typer.Argument(metavar="TOPIC[:N]…", help="Topics, or single partitions such as orders:3."),
]
_ELECTED_COLUMNS = (
    Column("topic", "topic"),
    Column("partition", "partition", right=True),
    Column("leader", "leaderId", right=True),
)
_TARGET_COLUMNS = (
    Column("topic", "topic"),
    Column("partition", "partition", right=True),
    Column("new replicas", "replicaIds"),
)
_MOVING_COLUMNS = (
    Column("topic", "topic"),
    Column("partition", "partition", right=True),
    Column("target", "targetReplicaIds"),
    Column("adding", "addingReplicaIds"),
    Column("removing", "removingReplicaIds"),
    Column("in sync", "inSyncReplicaIds"),
)
_PLACE = re.compile(r"(?P<topic>[^:]+)(?::(?P<number>\d+))?\Z")


def elect(
    invocation: Invocation,
    partitions: _PARTITIONS = None,
    all_: Annotated[bool, typer.Option("--all", help="All partitions that need it.")] = False,
    unclean: Annotated[
        bool,
        typer.Option("--unclean", help="Allow leaders that may lack acknowledged records."),
    ] = False,
    replica: Annotated[
        int | None,
        typer.Option("--replica", help="The replica to elect; with --unclean.", min=1),
    ] = None,
) -> None:
    """Elect preferred leaders, or with --unclean any replica for partitions without a leader."""
    if bool(partitions) == all_:
        raise UsageError("name partitions, or pass --all")
    if replica is not None and (not unclean or all_):
        raise UsageError("--replica needs --unclean and named partitions")
    kind = "unclean" if unclean else "preferred"
    with invocation.admin() as admin:
        chosen = None if all_ else dict.fromkeys(_places(admin, partitions or ()), replica)
        if invocation.dry_run:
            count = "all" if chosen is None else str(len(chosen))
            invocation.output.note(f"would elect {kind} leaders of {count} partitions")
            return
        if unclean:
            invocation.confirm(
                "Elect leaders that may lack acknowledged records? Those records are lost then."
            )
        rows = gateway.elect_leaders(admin, kind, chosen)
    table = Table(_ELECTED_COLUMNS, rows, empty="No partition needed an election.")
    invocation.output.show(rows, table)


def reassign(
    invocation: Invocation,
    partitions: _PARTITIONS = None,
    replicas: Annotated[
        str,
        typer.Option("--to", metavar="ID,ID…", help="Brokers, the preferred leader first."),
    ] = "",
    factor: Annotated[
        int,
        typer.Option(
            "-r",
            "--replication-factor",
            help="This many replicas, on brokers chosen by load and rack.",
            min=0,
        ),
    ] = 0,
    cancel: Annotated[bool, typer.Option("--cancel", help="Cancel the move.")] = False,
    balance: Annotated[
        bool,
        typer.Option(
            "--balance",
            help="Spread the replicas evenly over the brokers, for example after adding one. "
            "Without names: the replicas of all topics.",
        ),
    ] = False,
    throttle: Annotated[
        int | None,
        typer.Option(
            "--throttle",
            metavar="BYTES/S",
            help="Most bytes per second that each leader sends for moves; 0: no limit.",
            min=0,
        ),
    ] = None,
) -> None:
    """Move partitions to other brokers, change their number of replicas, or cancel a move."""
    ways = [bool(replicas), bool(factor), cancel]
    if balance and any(ways):
        raise UsageError("--balance chooses the brokers itself")
    if not balance and (
        sum(ways) != (1 if partitions else 0) or (not partitions and throttle is None)
    ):
        raise UsageError(
            "name partitions and one of --to, --replication-factor and --cancel, or pass --balance"
        )
    target: Sequence[int] | int | None = None if cancel else factor
    if replicas:
        target = _broker_ids(replicas)
    with invocation.admin() as admin:
        targets: dict[gateway.Place, Sequence[int] | int | None]
        if balance:
            targets = dict(_balanced(admin, partitions or ()))
            if not targets:
                invocation.output.note("The replicas are already spread evenly.")
        else:
            targets = dict.fromkeys(_places(admin, partitions or ()), target)
        rows = gateway.reassign(admin, targets, throttle, validate_only=invocation.dry_run)
    if targets or not invocation.output.for_people:
        invocation.output.show(rows, Table(_TARGET_COLUMNS, rows))


def reassignments(
    invocation: Invocation,
    topics: Annotated[list[str] | None, typer.Argument(metavar="TOPIC…")] = None,
) -> None:
    """List the partitions that are being moved, with their progress."""
    with invocation.admin() as admin:
        document = gateway.reassignments(admin, topics or ())
    rows = document["reassignments"]
    rate = document["throttleBytesPerS"]
    title = f"At most {rate} bytes/s from each leader" if rate and rows else ""
    empty = "No partition is being moved."
    invocation.output.show(document, Table(_MOVING_COLUMNS, rows, title, empty=empty))


def _places(admin: Any, texts: Sequence[str]) -> list[gateway.Place]:
    """The partitions in the arguments. A topic without a number means all its partitions."""
    places: list[gateway.Place] = []
    for text in texts:
        match = _PLACE.match(text)
        if match is None:
            raise UsageError(f"{text!r} is neither a topic nor topic:number")
        topic, number = match["topic"], match["number"]
        if number is not None:
            places.append((topic, int(number)))
            continue
        (found,) = gateway.describe_topics(admin, [topic])
        places += [(topic, partition["partition"]) for partition in found["partitions"]]
    return places


def _balanced(admin: Any, texts: Sequence[str]) -> dict[gateway.Place, tuple[int, ...]]:
    """New replicas for the partitions that must move so that all brokers have equally many."""
    from millstream_metadata.placement import even_out

    topics = gateway.list_topics(admin, include_internal=True)
    partitions = {
        (topic["name"], one["partition"]): one["replicaIds"]
        for topic in topics
        for one in topic["partitions"]
    }
    if texts:
        wanted = _places(admin, texts)
        partitions = {place: partitions[place] for place in wanted}
    racks = {
        broker["nodeId"]: broker["rack"]
        for broker in gateway.describe_brokers(admin)
        if not (broker["fenced"] or broker["shuttingDown"] or broker["decommissioning"])
    }
    return even_out(partitions, racks)


def _broker_ids(text: str) -> list[int]:
    parts = [part.strip() for part in text.split(",")]
    if not all(part.isdecimal() for part in parts):
        raise UsageError(f"--to {text}: write broker ids with commas, such as 1,2,3")
    return [int(part) for part in parts]
