"""`ErasureService` and `BrokerErasureService`. Their code is imported on first use."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing
from contextvars import Context
from functools import cached_property
from random import Random
from typing import TYPE_CHECKING, Any

from millstream.v1 import erasure_service_pb2 as pb
from millstream_metadata.delta import Delta
from millstream_protocol.v1 import broker_erasure_service_pb2 as broker_pb
from millstream_server.alerts.evaluator.context import LocalLog
from millstream_server.alerts.evaluator.evaluation import Evaluation
from millstream_server.broker.forwarding.peers import Peers
from millstream_server.broker.forwarding.routing import Routing
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.erasure.broker.context import ErasingContext
from millstream_server.erasure.offsets import Erasure
from millstream_server.runtime.rpc.access import (
    ANY_TOPIC,
    CLUSTER,
    Operation,
    Resource,
    always,
    topics,
)
from millstream_server.runtime.rpc.audit import Audit, listed
from millstream_server.runtime.rpc.callers import ANONYMOUS, Caller
from millstream_server.runtime.rpc.rows import Row, Service
from millstream_server.runtime.rpc.table import CallTable
from millstream_server.search.scope import ENTRIES_MAX, names_topic
from millstream_server.search.workers import Workers

if TYPE_CHECKING:
    from millstream_server.erasure.broker.confirming import Plans
    from millstream_server.erasure.broker.follow_ups import FollowUps
    from millstream_server.erasure.broker.ledger import Ledger
    from millstream_server.erasure.broker.passes import Passes
    from millstream_server.erasure.broker.replica_wiper import Wiper
    from millstream_server.erasure.broker.status import Statuses
    from millstream_server.erasure.broker.version_checks import VersionChecks

# A health check must stay fast, and must not list the bucket whenever a console polls it.
_HEALTH_WAIT_S = 1.0
_HEALTH_AGE_MS = 30_000


class Erasing:
    """A broker's part in erasures. It implements ``ErasureReader``."""

    def __init__(
        self,
        replicas: Replicas,
        *,
        log: LocalLog,
        routing: Routing,
        peers: Peers,
        random: Random,
        workers: Workers,
        evaluation: Evaluation,
        create_wiper: Callable[[], "Wiper"],
    ) -> None:
        self._context = ErasingContext(replicas, routing, peers, random, self._serve)
        self._log = log
        self._workers = workers
        self._evaluation = evaluation
        self._create_wiper = create_wiper
        self._task: asyncio.Task[None] | None = None
        replicas.context.backups.keeps_old_versions = self._keeps_old_versions

    def register(self, table: CallTable) -> None:
        """Add both services to a table of calls."""
        table.add(ERASURE_SERVICE, self)
        table.add(BROKER_ERASURE_SERVICE, self)

    def image_changed(self, delta: Delta) -> None:
        """Start the passes if an erasure is pending, and the follow-ups that lack a query."""
        if self._context.image.backups.erasures:
            self._follow_ups.resume()
        is_idle = self._task is None or self._task.done()
        if is_idle and self._context.image.backups.pending_erasures():
            passes = self._passes.run()
            self._task = asyncio.create_task(passes, name="broker-erases", context=Context())

    async def close(self) -> None:
        """Stop all tasks, after the subscription to the image has ended."""
        tasks = [self._task] if self._task else []
        if self._context.image.backups.erasures:
            tasks += self._follow_ups.tasks()
            tasks += filter(None, [self._version_checks.task])
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def read(self, after: int = 0) -> list[Erasure]:
        """Return the image's erasures with numbers above ``after``. Raises ServiceError."""
        numbers = self._context.image.backups.erasures
        return [await self._ledger.erasure(number) for number in numbers if number > after]

    async def _keeps_old_versions(self) -> bool:
        if not self._context.image.backups.erasures:
            return False
        await self._version_checks.refresh(_HEALTH_WAIT_S, _HEALTH_AGE_MS)
        return any(self._version_checks.verdicts.values())

    @cached_property
    def _ledger(self) -> "Ledger":
        from millstream_server.erasure.broker.ledger import Ledger

        return Ledger(self._context, self._log)

    @cached_property
    def _plans(self) -> "Plans":
        from millstream_server.erasure.broker.confirming import Plans

        return Plans(self._context, self._ledger, self._follow_ups)

    @cached_property
    def _follow_ups(self) -> "FollowUps":
        from millstream_server.erasure.broker.follow_ups import FollowUps

        return FollowUps(self._context, self._ledger, self._evaluation)

    @cached_property
    def _statuses(self) -> "Statuses":
        from millstream_server.erasure.broker.status import Statuses

        return Statuses(self._context, self._version_checks)

    @cached_property
    def _version_checks(self) -> "VersionChecks":
        from millstream_server.erasure.broker.version_checks import VersionChecks

        return VersionChecks(self._context.replicas.context)

    @cached_property
    def _passes(self) -> "Passes":
        from millstream_server.erasure.broker.passes import Passes

        return Passes(self._context, self._ledger, self._create_wiper())

    # The public API

    async def plan_erasure(
        self, request: pb.PlanErasureRequest, caller: Caller
    ) -> AsyncIterator[pb.PlanErasureResponse]:
        """Find the records that match a query."""
        async with aclosing(self._plans.create(request, caller)) as responses:
            async for response in responses:
                yield response

    async def erase(self, request: pb.EraseRequest, caller: Caller) -> pb.EraseResponse:
        """Begin to erase the records of a plan."""
        return await self._plans.confirm(request, caller)

    async def list_erasures(
        self, request: pb.ListErasuresRequest, caller: Caller
    ) -> pb.ListErasuresResponse:
        """Return the progress of erasures."""
        return await self._statuses.list_erasures(caller.access)

    async def read_erasures(
        self, request: pb.ReadErasuresRequest, caller: Caller
    ) -> AsyncIterator[pb.ReadErasuresResponse]:
        """Yield the offsets of erased records."""
        await self._context.routing.refresh()
        for number in self._context.image.backups.erasures:
            if number > request.after_number:
                records = await self._ledger.records(number)
                yield pb.ReadErasuresResponse(number=number, records=records)

    # The calls of brokers

    async def _serve(self, method: str, request: Any) -> Any:
        caller = Caller(ANONYMOUS, "", self._context.routing.node_id)
        return await BROKER_ERASURE_SERVICE.rows[method].handler(self, request, caller)

    async def find_matches(
        self, request: broker_pb.FindMatchesRequest, caller: Caller
    ) -> broker_pb.FindMatchesResponse:
        """Scan one partition."""
        from millstream_server.erasure.broker.matches import find_matches

        return await find_matches(self._context.replicas, self._workers, request)

    async def find_alert_copies(
        self, request: broker_pb.FindAlertCopiesRequest, caller: Caller
    ) -> broker_pb.FindAlertCopiesResponse:
        """Scan an alert topic."""
        return await self._evaluation.find_copies(request)

    async def store_erasure(
        self, request: broker_pb.StoreErasureRequest, caller: Caller
    ) -> broker_pb.StoreErasureResponse:
        """Append to ``__erasures``."""
        return await self._ledger.store_here(request)

    async def load_erasure(
        self, request: broker_pb.LoadErasureRequest, caller: Caller
    ) -> broker_pb.LoadErasureResponse:
        """Read from ``__erasures``."""
        return await self._ledger.load_here(request)

    async def compare_log(
        self, request: broker_pb.CompareLogRequest, caller: Caller
    ) -> broker_pb.CompareLogResponse:
        """Compare a follower's log with this leader's."""
        from millstream_server.erasure.broker.passes import compare_log

        return compare_log(self._context.replicas, request)

    async def describe_erasing(
        self, request: broker_pb.DescribeErasingRequest, caller: Caller
    ) -> broker_pb.DescribeErasingResponse:
        """Return this broker's set-aside folders and problems."""
        backups, passes = self._context.replicas.context.backups, self._passes
        topic_ids = list(request.topic_ids)
        return broker_pb.DescribeErasingResponse(
            set_aside_folders=await passes.wiper.set_aside_folders(topic_ids) if topic_ids else (),
            problems=passes.problems,
            backup_problem=backups.error or backups.cleanup_error,
            follow_ups=self._follow_ups.numbers,
            missed_follow_ups=sorted(self._follow_ups.missed),
            erases_set_aside_records=True,
        )


def _scanned_topics(request: pb.PlanErasureRequest) -> list[Resource]:
    """Even a count reveals the content of records, so a plan also needs READ."""
    names = list(filter(names_topic, request.topics[:ENTRIES_MAX]))
    named = [*topics(names), *topics(names, Operation.READ)]
    return named if len(names) == len(request.topics) else [*named, ANY_TOPIC]


ERASURE_SERVICE = Service(
    pb.DESCRIPTOR.services_by_name["ErasureService"],
    Row("PlanErasure", Erasing.plan_erasure, Operation.DELETE, _scanned_topics),
    Row(
        "Erase",
        Erasing.erase,
        Operation.DELETE,
        lambda request: topics(request.topics),
        Audit(details=lambda request, names: {"topics": listed(request.topics)}),
    ),
    Row("ListErasures", Erasing.list_erasures, Operation.DESCRIBE, always(ANY_TOPIC)),
    Row("ReadErasures", Erasing.read_erasures, Operation.ALTER, always(CLUSTER)),
)
BROKER_ERASURE_SERVICE = Service(
    broker_pb.DESCRIPTOR.services_by_name["BrokerErasureService"],
    Row("FindMatches", Erasing.find_matches, Operation.CLUSTER_ACTION, always(CLUSTER)),
    Row("FindAlertCopies", Erasing.find_alert_copies, Operation.CLUSTER_ACTION, always(CLUSTER)),
    Row("StoreErasure", Erasing.store_erasure, Operation.CLUSTER_ACTION, always(CLUSTER)),
    Row("LoadErasure", Erasing.load_erasure, Operation.CLUSTER_ACTION, always(CLUSTER)),
    Row("CompareLog", Erasing.compare_log, Operation.CLUSTER_ACTION, always(CLUSTER)),
    Row("DescribeErasing", Erasing.describe_erasing, Operation.CLUSTER_ACTION, always(CLUSTER)),
)
