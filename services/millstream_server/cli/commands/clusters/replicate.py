"""``millstream cluster replicate``: raise the replication factor of all topics."""

import time
from dataclasses import replace
from typing import Annotated, Any

import typer

from millstream.shared.wording import counted
from millstream_server.cli.admin import gateway
from millstream_server.cli.commands.clusters.broker_probe import probe_brokers
from millstream_server.cli.commands.clusters.partition import THROTTLE, parse_throttle
from millstream_server.cli.commands.clusters.replication_plan import (
    ReplicationPlan,
    obstacles,
    plan_replication,
    unavailable_brokers,
)
from millstream_server.cli.invocation.failures import CommandError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Column, Table
from millstream_server.cli.records.positions import PartitionId
from millstream_server.cluster.health_rules import nodes_are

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


class _KnownBrokers:
    """The brokers of the cluster, as of the last ``refresh``."""

    def __init__(self, admin: Any) -> None:
        self._admin = admin
        self._skipped: frozenset[int] = frozenset()
        self.refresh()
        # A request to a silent broker takes the whole timeout, so these are not asked again.
        self._skipped = self._silent

    def refresh(self) -> None:
        """Fetch the brokers, and find out which are unavailable."""
        self.all = gateway.describe_brokers(self._admin)
        asked = [node for node in self.all if node["nodeId"] not in self._skipped]
        probe = probe_brokers(self._admin, asked)
        if probe.silent_ids:  # They may have been fenced meanwhile.
            self.all = gateway.describe_brokers(self._admin)
        self._silent = self._skipped | probe.silent_ids
        self.unavailable = unavailable_brokers(self.all, probe.disk_problems, self._silent)

    @property
    def unreachable_ids(self) -> list[int]:
        """The brokers that the controller would elect, although this client cannot reach them."""
        running = (node for node in self.all if not node["fenced"] and not node["shuttingDown"])
        return [
            node["nodeId"] for node in running if node["nodeId"] in self._silent or not node["port"]
        ]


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
    rate = parse_throttle(throttle)
    with invocation.admin() as admin:
        if principal := gateway.restricted_principal(admin):
            output.note(f"only the topics that {principal} may describe are replicated")
        brokers = _KnownBrokers(admin)
        plan = _plan(admin, brokers, factor)
        if plan.targets:
            verb = "would raise" if invocation.dry_run else "raising"
            output.note(
                f"{verb} {counted(len(plan.targets), 'partition')} to {plan.factor} replicas"
            )
        if rate is not None:
            gateway.reassign(admin, {}, rate, validate_only=invocation.dry_run)
        if not invocation.dry_run:
            try:
                plan = _carry_out(invocation, admin, brokers, plan)
            except KeyboardInterrupt:
                output.note("the reassignments that have started continue; run the command again")
                raise
            _check_complete(admin, plan)
            if not brokers.unreachable_ids:
                gateway.elect_leaders(admin, "preferred", None)
    document = plan.document()
    empty = "" if plan.blocked else _nothing_to_raise(plan, brokers)
    if document["topics"] or empty or not output.prints_tables:
        output.show(document, Table(_COLUMNS, document["topics"], empty=empty))
    if rate and not invocation.dry_run:
        output.note(
            "the throttle stays set; `millstream partition reassign --throttle 0` removes it"
        )
    if lost := [
        node["nodeId"] for node in brokers.all if node["fenced"] and not node["decommissioning"]
    ]:
        output.note(
            f"{nodes_are(lost, 'broker')} down; if a machine is gone for good, `millstream broker "
            f"decommission {'ID' if lost[1:] else lost[0]}` moves its replicas to other brokers"
        )
    if plan.blocked:
        raise CommandError(
            f"{counted(len(plan.blocked), 'partition')} cannot get {plan.factor} replicas, because "
            f"{plan.obstacle}; restore or decommission the broker, and run the command again"
        )
    if obstacle := obstacles([brokers.unreachable_ids], brokers.unavailable):
        raise CommandError(
            f"no leadership can be moved, because {obstacle}; fix the broker, and run the command "
            "again"
        )


def _nothing_to_raise(plan: ReplicationPlan, brokers: _KnownBrokers) -> str:
    if len(brokers.all) == 1:
        return (
            "Only one broker is registered, so no topic can get more replicas. Add brokers, and "
            "run the command again."
        )
    replicas = "at least one replica" if plan.factor == 1 else f"{plan.factor} or more replicas"
    return f"Every topic already has {replicas}."


def _plan(admin: Any, brokers: _KnownBrokers, factor: int | None) -> ReplicationPlan:
    return plan_replication(
        gateway.target_replicas(admin),
        gateway.reassignments(admin, ())["reassignments"],
        brokers.all,
        brokers.unavailable,
        factor,
    )


def _carry_out(
    invocation: Invocation, admin: Any, brokers: _KnownBrokers, plan: ReplicationPlan
) -> ReplicationPlan:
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
            brokers.refresh()
            unavailable = brokers.unavailable
            obstacle = obstacles(left.values(), unavailable)
            active = sum(unavailable.keys().isdisjoint(ids) for ids in left.values())
            now_s = time.monotonic()
            if active or has_more:
                unblocked_s = now_s
            elif now_s - unblocked_s >= invocation.timeout_s:
                raise CommandError(
                    f"{counted(len(left), 'partition')} cannot finish replicating, because "
                    f"{obstacle}; restore the broker, and run the command again"
                )
            if now_s - reported_s >= _REPORT_PERIOD_S and (obstacle or not progress.is_shown):
                reported_s = now_s
                state = f"{len(started) - len(left)} of {total} partitions are replicated"
                output.note(f"{state}; {obstacle}" if obstacle else state)
            if has_more and active <= _MOVING_MAX // 2:
                done, has_more = _start_batch(admin, brokers, done, _MOVING_MAX - active)
            time.sleep(_WAIT_PERIOD_S)


def _start_batch(
    admin: Any, brokers: _KnownBrokers, done: ReplicationPlan, count: int
) -> tuple[ReplicationPlan, bool]:
    """Start up to ``count`` more reassignments. Returns ``done`` with them, and whether there are
    more. Each batch has a new plan, because the cluster may have changed for hours."""
    from millstream import UnknownTopicError

    plan = _plan(admin, brokers, done.factor)
    # A partition that was started and still needs replicas was cancelled by an operator.
    waiting = [(place, ids) for place, ids in plan.targets.items() if place not in done.targets]
    batch = dict(waiting[:count])
    try:
        gateway.reassign(admin, batch, None, validate_only=False)
    except UnknownTopicError:  # The next plan lacks the deleted topic.
        return done.followed_by(_plan(admin, brokers, done.factor), {}), True
    return done.followed_by(plan, batch), len(waiting) > count


def _moving(admin: Any, wanted: set[PartitionId]) -> dict[PartitionId, list[int]]:
    """Return the targets of those partitions in ``wanted`` that are being reassigned."""
    return {
        (reassignment["topic"], reassignment["partition"]): reassignment["targetReplicaIds"]
        for reassignment in gateway.reassignments(admin, ())["reassignments"]
        if (reassignment["topic"], reassignment["partition"]) in wanted
    }


def _check_complete(admin: Any, plan: ReplicationPlan) -> None:
    short = [
        f"{topic}:{number}"
        for (topic, number), ids in gateway.target_replicas(admin).items()
        if len(ids) < plan.factor and (topic, number) not in plan.blocked
    ]
    if short:
        raise CommandError(
            f"{counted(len(short), 'partition')}, such as {short[0]}, did not get "
            f"{plan.factor} replicas, because a reassignment was cancelled or a topic was created "
            "meanwhile; run the command again"
        )
