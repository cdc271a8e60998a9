"""``millstream cluster replicate``: raise the replication factor of all topics."""

import time
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Annotated, Any

import typer

from millstream_server.cli.admin import gateway
from millstream_server.cli.admin.replication_plan import (
    ReplicationPlan,
    obstacles,
    plan_replication,
    unavailable_brokers,
)
from millstream_server.cli.commands.partition import THROTTLE
from millstream_server.cli.invocation.failures import CommandError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Column, Table
from millstream_server.cli.records.positions import PartitionId

_COLUMNS = (
    Column("topic", "topic"),
    Column("partitions", "partitionCount", right=True),
    Column("replicas before", "factorBefore", right=True),
    Column("replicas after", "factorAfter", right=True),
)
# Brokers that create thousands of logs at once delay the writes to those that are already in sync.
_MOVING_MAX = 200
_WAIT_PERIOD_S = 0.5
_REPORT_PERIOD_S = 10.0


def replicate(
    invocation: Invocation,
    factor: Annotated[
        int | None,
        typer.Option(
            "--factor",
            metavar="N",
            help="The number of replicas. The default is 3, or the number of brokers if there are "
            "fewer.",
            min=1,
        ),
    ] = None,
    throttle: THROTTLE = None,
) -> None:
    """Raise the replication factor of all topics, including internal ones.

    Every partition keeps its replicas and gets more, chosen by rack and load. No topic loses
    replicas. The command waits until the new replicas are in the ISR, however long that takes, and
    then moves all leaderships to the preferred leaders, which it has spread over the brokers.
    Clients can keep running. If you interrupt the command, run it again to continue.
    """
    output = invocation.output
    with invocation.admin() as admin:
        if principal := gateway.restricted_principal(admin):
            output.note(f"only the topics that {principal} may describe are replicated")
        plan = _plan(admin, factor)
        if plan.targets:
            verb = "would raise" if invocation.dry_run else "raising"
            output.note(f"{verb} {_partitions(plan.targets)} to {plan.factor} replicas")
        if throttle is not None:
            gateway.reassign(admin, {}, throttle, validate_only=invocation.dry_run)
        if not invocation.dry_run:
            try:
                plan = _carry_out(invocation, admin, plan)
            except KeyboardInterrupt:
                output.note("the reassignments that have started continue; run the command again")
                raise
            _check_complete(admin, plan)
            gateway.elect_leaders(admin, "preferred", None)
    document = plan.document()
    empty = "" if plan.blocked else f"Every topic already has {plan.factor} or more replicas."
    if document["topics"] or empty or not output.for_people:
        output.show(document, Table(_COLUMNS, document["topics"], empty=empty))
    if throttle and not invocation.dry_run:
        output.note(
            "the throttle stays set; `millstream partition reassign --throttle 0` removes it"
        )
    if plan.blocked:
        raise CommandError(
            f"{_partitions(plan.blocked)} cannot get {plan.factor} replicas, because "
            f"{plan.obstacle}; restore or decommission the broker, and run the command again"
        )


def _plan(admin: Any, factor: int | None) -> ReplicationPlan:
    brokers = gateway.describe_brokers(admin)
    return plan_replication(
        gateway.target_replicas(admin),
        gateway.reassignments(admin, ())["reassignments"],
        brokers,
        _unavailable(admin, brokers),
        factor,
    )


def _carry_out(invocation: Invocation, admin: Any, plan: ReplicationPlan) -> ReplicationPlan:
    """Start the reassignments in batches, wait until they have ended, and return what was done.

    Raises CommandError if the remaining ones have all been waiting for unavailable brokers for the
    whole timeout.
    """
    output, total = invocation.output, len({*plan.targets, *plan.running})
    done, has_more = replace(plan, targets={}), bool(plan.targets)
    reported_s = unblocked_s = time.monotonic()
    with output.progress("Replicating", total, "partitions") as progress:
        while True:
            started = {*done.targets, *done.running}
            left = _moving(admin, started)
            if not left and not has_more:
                return done
            progress.set(len(started) - len(left))
            unavailable = _unavailable(admin, gateway.describe_brokers(admin))
            obstacle = obstacles(left.values(), unavailable)
            active = sum(unavailable.keys().isdisjoint(ids) for ids in left.values())
            now_s = time.monotonic()
            if active or has_more:
                unblocked_s = now_s
            elif now_s - unblocked_s >= invocation.timeout_s:
                raise CommandError(
                    f"{_partitions(left)} cannot finish replicating, because {obstacle}; restore "
                    "the broker, and run the command again"
                )
            if now_s - reported_s >= _REPORT_PERIOD_S and (obstacle or not progress.is_shown):
                reported_s = now_s
                state = f"{len(started) - len(left)} of {total} partitions are replicated"
                output.note(f"{state}; {obstacle}" if obstacle else state)
            if has_more and active <= _MOVING_MAX // 2:
                done, has_more = _start_batch(admin, done, _MOVING_MAX - active)
            time.sleep(_WAIT_PERIOD_S)


def _start_batch(admin: Any, done: ReplicationPlan, count: int) -> tuple[ReplicationPlan, bool]:
    """Start up to ``count`` more reassignments. Returns ``done`` with them, and whether there are
    more. Each batch is planned anew, because the cluster may have changed for hours."""
    from millstream import UnknownTopicError

    plan = _plan(admin, done.factor)
    # A partition that was started and still needs replicas was cancelled by an operator.
    waiting = [(place, ids) for place, ids in plan.targets.items() if place not in done.targets]
    batch = dict(waiting[:count])
    try:
        gateway.reassign(admin, batch, None, validate_only=False)
    except UnknownTopicError:  # The next plan lacks the deleted topic.
        return done.followed_by(_plan(admin, done.factor), {}), True
    return done.followed_by(plan, batch), len(waiting) > count


def _moving(admin: Any, wanted: set[PartitionId]) -> dict[PartitionId, list[int]]:
    """Return the targets of those partitions in ``wanted`` that are being reassigned."""
    return {
        (one["topic"], one["partition"]): one["targetReplicaIds"]
        for one in gateway.reassignments(admin, ())["reassignments"]
        if (one["topic"], one["partition"]) in wanted
    }


def _unavailable(admin: Any, brokers: list[dict[str, Any]]) -> Mapping[int, str]:
    from millstream import MillstreamError

    full: Collection[int] = ()
    with suppress(MillstreamError):  # A broker that does not respond is fenced soon.
        full = gateway.disk_problems(admin)
    return unavailable_brokers(brokers, full)


def _check_complete(admin: Any, plan: ReplicationPlan) -> None:
    short = [
        f"{topic}:{number}"
        for (topic, number), ids in gateway.target_replicas(admin).items()
        if len(ids) < plan.factor and (topic, number) not in plan.blocked
    ]
    if short:
        raise CommandError(
            f"{_partitions(short)}, such as {short[0]}, did not get {plan.factor} replicas, "
            "because a reassignment was cancelled or a topic was created meanwhile; run the "
            "command again"
        )


def _partitions(counted: Collection[Any]) -> str:
    return "1 partition" if len(counted) == 1 else f"{len(counted)} partitions"
