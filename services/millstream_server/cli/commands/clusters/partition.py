"""``millstream partition``: elect leaders, reassign replicas, list reassignments."""

import re
from collections.abc import Mapping, Sequence
from typing import Annotated, Any

import typer

from millstream.shared.units import BYTES_PER_SECOND
from millstream.shared.wording import counted
from millstream_server.cli.admin import gateway
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Column, Table
from millstream_server.cli.invocation.sizes import parse_size
from millstream_server.cli.records.positions import PartitionId

_PARTITIONS = Annotated[
    list[str] | None,
    typer.Argument(
        metavar="TOPIC[:N]", help="Whole topics, or single partitions such as `orders:3`."
    ),
]
THROTTLE = Annotated[
    str | None,
    typer.Option(
        "--throttle",
        metavar="SIZE",
        help="Limit the bytes per second that each leader sends for reassignments, such as `50MB`. "
        "0 removes the limit.",
    ),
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
_PARTITION = re.compile(r"(?P<topic>[^:]+)(?::(?P<number>\d+))?\Z")


def elect(
    invocation: Invocation,
    partitions: _PARTITIONS = None,
    all_: Annotated[
        bool, typer.Option("--all", help="Elect leaders for all partitions that need an election.")
    ] = False,
    unclean: Annotated[
        bool,
        typer.Option(
            "--unclean",
            help="Allow a replica outside the ISR to lead a partition that has no leader. "
            "This can lose acknowledged records.",
        ),
    ] = False,
    replica: Annotated[
        int | None,
        typer.Option(
            "--replica",
            metavar="ID",
            help="With `--unclean`, elect the replica on this broker.",
            min=1,
        ),
    ] = None,
) -> None:
    """Run a preferred or an unclean leader election.

    By default, leadership moves to the preferred leader, which is the first replica of the
    partition. An unclean election chooses the available replica with the most complete log.
    Specify either partitions or `--all`. `--dry-run` names the replicas that would be elected.
    """
    if bool(partitions) == all_:
        raise UsageError("specify either partitions or --all")
    if replica is not None and (not unclean or all_):
        raise UsageError("--replica requires --unclean and a list of partitions")
    kind = "unclean" if unclean else "preferred"
    with invocation.admin() as admin:
        chosen = None if all_ else dict.fromkeys(_partition_ids(admin, partitions or ()), replica)
        if invocation.dry_run:
            _preview_election(invocation, admin, kind, chosen)
            return
        if unclean:
            invocation.confirm(
                "Elect leaders that may lack acknowledged records? Those records will be lost."
            )
        rows = gateway.elect_leaders(admin, kind, chosen)
    table = Table(_ELECTED_COLUMNS, rows, empty="No partition needed an election.")
    invocation.output.show(rows, table)


def _preview_election(
    invocation: Invocation, admin: Any, kind: str, chosen: Mapping[PartitionId, int | None] | None
) -> None:
    subject = "all partitions" if chosen is None else counted(len(chosen), "partition")
    if kind == "unclean":
        invocation.output.warn(
            "warning: an unclean election loses the acknowledged records that the new leader lacks"
        )
    rows = gateway.elect_leaders(admin, kind, chosen, validate_only=True)
    invocation.output.note(f"would elect {kind} leaders of {subject}")
    table = Table(_ELECTED_COLUMNS, rows, empty="No partition needs an election.")
    invocation.output.show(rows, table)


def reassign(
    invocation: Invocation,
    partitions: _PARTITIONS = None,
    replicas: Annotated[
        str,
        typer.Option(
            "--to",
            metavar="ID,...",
            help="Move the replicas to these brokers. The first is the preferred leader.",
        ),
    ] = "",
    factor: Annotated[
        int,
        typer.Option(
            "-r",
            "--replication-factor",
            metavar="N",
            help="Change the number of replicas. Brokers are chosen by load and rack.",
            min=0,
        ),
    ] = 0,
    cancel: Annotated[
        bool, typer.Option("--cancel", help="Cancel the reassignment of these partitions.")
    ] = False,
    balance: Annotated[
        bool,
        typer.Option(
            "--balance",
            help="Spread the replicas evenly over the racks and brokers, for example after you add "
            "a broker. Without arguments, this applies to all topics.",
        ),
    ] = False,
    throttle: THROTTLE = None,
) -> None:
    """Move replicas, or change the replication factor.

    Pass one of `--to`, `--replication-factor`, `--cancel` and `--balance`, or pass only
    `--throttle` to change the rate of the reassignments in progress. For example:

        millstream partition reassign orders:3 --to 4,5,6
        millstream partition reassign --balance --throttle 50MB
    """
    rate = parse_throttle(throttle)
    ways = [bool(replicas), bool(factor), cancel]
    if balance and any(ways):
        raise UsageError("--balance cannot be combined with --to, --replication-factor or --cancel")
    if not balance and (
        sum(ways) != (1 if partitions else 0) or (not partitions and throttle is None)
    ):
        raise UsageError(
            "specify partitions and one of --to, --replication-factor and --cancel, or pass "
            "--balance"
        )
    target: Sequence[int] | int | None = None if cancel else factor
    if replicas:
        target = _broker_ids(replicas)
    with invocation.admin() as admin:
        targets: dict[PartitionId, Sequence[int] | int | None]
        if balance:
            targets = dict(_balanced(admin, partitions or ()))
            if not targets:
                invocation.output.note("The replicas are already spread evenly.")
        else:
            targets = dict.fromkeys(_partition_ids(admin, partitions or ()), target)
        rows = gateway.reassign(admin, targets, rate, validate_only=invocation.dry_run)
    if targets or not invocation.output.prints_tables:
        invocation.output.show(rows, Table(_TARGET_COLUMNS, rows))


def reassignments(
    invocation: Invocation,
    topics: Annotated[
        list[str] | None,
        typer.Argument(metavar="TOPIC", help="List only the reassignments of these topics."),
    ] = None,
) -> None:
    """List the reassignments in progress."""
    with invocation.admin() as admin:
        document = gateway.reassignments(admin, topics or ())
    rows = document["reassignments"]
    rate = document["throttleBytesPerS"]
    title = f"At most {rate} bytes/s from each leader" if rate else ""
    empty = "No reassignment is in progress."
    if rate:
        empty += f" Later ones are throttled to {rate} bytes/s from each leader."
    invocation.output.show(document, Table(_MOVING_COLUMNS, rows, title, empty=empty))


def _partition_ids(admin: Any, texts: Sequence[str]) -> list[PartitionId]:
    """Return the partitions that the arguments name. A topic alone means all its partitions."""
    partition_ids: list[PartitionId] = []
    for text in texts:
        match = _PARTITION.match(text)
        if match is None:
            raise UsageError(f"{text!r} is neither a topic nor topic:number")
        topic, number = match["topic"], match["number"]
        if number is not None:
            partition_ids.append((topic, int(number)))
            continue
        (found,) = gateway.describe_topics(admin, [topic])
        partition_ids += [(topic, partition["partition"]) for partition in found["partitions"]]
    return partition_ids


def _balanced(admin: Any, texts: Sequence[str]) -> dict[PartitionId, tuple[int, ...]]:
    """Return the reassignments that spread the replicas evenly over the racks and brokers."""
    from millstream_metadata.partitions.placement import even_out

    partitions = gateway.target_replicas(admin)
    if texts:
        wanted = _partition_ids(admin, texts)
        for topic, number in wanted:
            if (topic, number) not in partitions:
                raise CommandError(f"there is no partition {topic}:{number}")
        partitions = {partition_id: partitions[partition_id] for partition_id in wanted}
    racks = {
        broker["nodeId"]: broker["rack"]
        for broker in gateway.describe_brokers(admin)
        if not (broker["fenced"] or broker["shuttingDown"] or broker["decommissioning"])
    }
    return even_out(partitions, racks)


def parse_throttle(text: str | None) -> int | None:
    """Return the bytes per second of ``--throttle``. Raises UsageError."""
    return None if text is None else parse_size("--throttle", text, unit=BYTES_PER_SECOND)


def _broker_ids(text: str) -> list[int]:
    parts = [part.strip() for part in text.split(",")]
    if not all(part.isdecimal() for part in parts):
        raise UsageError(f"--to {text}: separate broker IDs with commas, such as 1,2,3")
    return [int(part) for part in parts]
