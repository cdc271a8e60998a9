"""Admits searches, and determines where each begins."""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Callable, Iterator, Sequence
from functools import partial

from millstream.v1 import search_service_pb2 as pb
from millstream_metadata.security.principals import principal_text
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.cluster.topic_scope import Scope
from millstream_server.runtime.rpc.access import TOPIC, Access, topics
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.text.topic_patterns import LOG_TOPICS
from millstream_server.search.gather.context import SearchContext
from millstream_server.search.gather.leaders import Leaders
from millstream_server.search.gather.memory import MergeMemory
from millstream_server.search.gather.position import SearchPosition
from millstream_server.search.gather.removals import Removals
from millstream_server.search.gather.request import check_query, starting_position
from millstream_server.search.gather.search import Search
from millstream_server.search.language.foreign_syntax import Hint
from millstream_server.search.results.aggregation import Aggregation

_RETRY_AFTER_MS = 1000
_WAITING_MAX = 256
_SHARE_OF_TAILS = 0.75
# Less than the 30 seconds after which Grafana cancels a query.
_WAIT_S = 20.0
# Without a quorum, a search begins after this time with the topics that the broker knows.
_REFRESH_S = 1.0
# Every response lists a failure for each partition of the cursor that is missing or forbidden.
_MISSING_PARTITIONS_MAX = 5000


class Searches:
    """The searches of one broker."""

    def __init__(self, context: SearchContext) -> None:
        self._context = context
        self._routing = context.routing
        self.partitions = context.local
        self._memory = MergeMemory(context.memory_bytes)
        self._running = 0
        self._tails = 0
        self._waiting = 0
        self._slot_freed = asyncio.Event()

    async def search(
        self, request: pb.SearchRequest, caller: Caller
    ) -> AsyncGenerator[pb.SearchResponse]:
        """Yield the responses of a search. Raises ServiceError."""
        with self.admitted():
            async with contextlib.aclosing(self.run(request, caller)) as responses:
                async for response in responses:
                    yield response

    @contextlib.contextmanager
    def admitted(self, *, is_tail: bool = False) -> Iterator[SearchContext]:
        """Count a call as a running search. Loki's tails stay open, so they must leave some slots
        for other calls. Raises ServiceError THROTTLED."""
        context = self._context
        if is_tail and self._tails >= max(1, int(context.searches_max * _SHARE_OF_TAILS)):
            raise ServiceError(
                Reason.THROTTLED,
                f"this broker already runs {self._tails} tails, which may use "
                f"{_SHARE_OF_TAILS:.0%} of search.max.concurrent; "
                "close a tail or raise that setting",
                retry_after_ms=_RETRY_AFTER_MS,
            )
        if self._running >= context.searches_max:
            raise ServiceError(
                Reason.THROTTLED,
                f"this broker already runs {self._running} searches (search.max.concurrent)",
                retry_after_ms=_RETRY_AFTER_MS,
            )
        self._running += 1
        self._tails += is_tail
        try:
            yield context
        finally:
            self._running -= 1
            self._tails -= is_tail
            self._slot_freed.set()

    async def wait_for_slot(self) -> None:
        """Wait until ``admitted`` would succeed, for a client that does not retry. Returns earlier
        if too many calls wait, or if no slot becomes free in time."""
        if self._waiting >= _WAITING_MAX:
            return
        self._waiting += 1
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_WAIT_S):
                    while self._running >= self._context.searches_max:
                        self._slot_freed.clear()
                        await self._slot_freed.wait()
        finally:
            self._waiting -= 1

    @property
    def memory_bytes(self) -> int:
        """The memory in which a search may merge its results."""
        return self._context.memory_bytes

    async def run(
        self,
        request: pb.SearchRequest,
        caller: Caller,
        aggregation: Aggregation | None = None,
    ) -> AsyncGenerator[pb.SearchResponse]:
        """Like ``search``, for a call that has been admitted. With an aggregation, the request must
        have an empty ``count``, and the responses only report progress, unless the aggregation is a
        ``HitSelection``."""
        context = self._context
        scope = Scope(request.topics, context.log_topics, caller.access)
        hints = check_query(request.query)
        position = starting_position(request, context.clock.wall_ms())
        await self._select_topics(request, scope, position, caller)
        principal = principal_text(caller.principal)
        hints += (
            Hint(text, is_negated=False) for text in scope.hints(self._routing.image, principal)
        )
        search = self._search_for(caller)(
            request,
            scope,
            position,
            hints,
            aggregation,
            partial(scope.permission_warnings, reader=principal),
        )
        async with contextlib.aclosing(search.responses()) as responses:
            async for response in responses:
                yield response

    async def run_logql(
        self,
        logql: str,
        request: pb.SearchRequest,
        caller: Caller,
        aggregation: Aggregation,
        times_ms: tuple[int, int | None],
        accepts_topic: Callable[[str], bool],
    ) -> AsyncGenerator[pb.SearchResponse]:
        """Like ``run``, with a selector and a pipeline in place of the request's query. The
        request's patterns need not match any topic."""
        context = self._context
        scope = Scope(request.topics, context.log_topics, caller.access, accepts_topic)
        position = SearchPosition(*times_ms, context.clock.wall_ms())
        await self._refresh()
        position.add(scope.topics(self._routing.image))
        search = self._search_for(caller)(request, scope, position, (), aggregation, logql=logql)
        responses = self.with_policies(
            search.responses(), request.topics, "", caller, accepts_topic
        )
        async with contextlib.aclosing(responses):
            async for response in responses:
                yield response

    def _search_for(self, caller: Caller) -> partial[Search]:
        """Return the constructor of a caller's searches on this broker."""
        return partial(Search, self._context, Leaders(self._context, caller), self._memory)

    async def with_policies[
        Response: (
            pb.SearchResponse,
            pb.ListFieldsResponse,
            pb.ListPatternsResponse,
            pb.GetUsageResponse,
        )
    ](
        self,
        responses: AsyncGenerator[Response],
        entries: Sequence[str],
        query: str,
        caller: Caller,
        accepts_topic: Callable[[str], bool] = lambda name: True,
    ) -> AsyncGenerator[Response]:
        """Fill ``SearchProgress.removing_policies`` in the responses of a call with these topics
        and this query. Raises ServiceError."""
        context = self._context
        async with contextlib.aclosing(responses):
            scope = Scope(entries, context.log_topics, caller.access, accepts_topic)
            removals = Removals(query, scope, context.log_topics, context.clock.wall_ms())
            async for response in responses:
                progress = response.progress
                progress.removing_policies.extend(removals.policies(self._routing.image, progress))
                yield response

    def has_topics(
        self, caller: Caller, pattern: str, accepts_topic: Callable[[str], bool]
    ) -> bool:
        """Return True if a selection includes a topic that the caller may read."""
        selected = Scope([pattern], self._context.log_topics, caller.access, accepts_topic)
        return bool(selected.topics(self._routing.image))

    async def access_hints(
        self, caller: Caller, pattern: str, accepts_topic: Callable[[str], bool]
    ) -> list[str]:
        """Return a warning if ACLs hide selected topics from a caller. Even a caller without any
        readable topic gets no error, because such a topic can be created later."""
        access = caller.access
        log_topics = self._context.log_topics
        if not access.enforced:
            return []
        selected = Scope([pattern], log_topics, access, accepts_topic)
        principal = principal_text(caller.principal)
        if selected.topics(self._routing.image):
            return selected.permission_warnings(self._routing.image, principal)
        await self._refresh()
        logs = Scope([LOG_TOPICS], log_topics, access)
        hints = logs.hints(self._routing.image, principal)
        if not hints:
            return selected.permission_warnings(self._routing.image, principal)
        return [f"{hint} A query needs the permission READ on its topics." for hint in hints]

    async def _refresh(self) -> None:
        # A pattern must also find a topic that was just created through another node.
        with contextlib.suppress(ServiceError, TimeoutError):
            async with asyncio.timeout(_REFRESH_S):
                await self._routing.refresh()

    async def _select_topics(
        self, request: pb.SearchRequest, scope: Scope, position: SearchPosition, caller: Caller
    ) -> None:
        await self._refresh()
        if request.follow and scope.has_patterns and caller.access.enforced:
            caller.access.allow_resumption()
            _withhold_forbidden(position, scope, caller.access)
        # The client can put any topic id into its cursor.
        await caller.access.check(topics(partition.topic_id for partition in position.ranges))
        image = self._routing.image
        if not request.cursor:
            scope.check(image, principal_text(caller.principal), with_patterns=not request.follow)
            position.add(scope.topics(image))
        missing = sum(
            image.partition(partition.topic_id, partition.number) is None
            for partition in position.ranges
        )
        if missing > _MISSING_PARTITIONS_MAX:
            raise ServiceError(
                Reason.INVALID_REQUEST, f"cursor: it has {missing} partitions that do not exist"
            )
        for partition in position.ranges:
            topic = image.topics.get(partition.topic_id)
            if topic is not None and not (topic.name == partition.topic and scope.includes(topic)):
                raise ServiceError(Reason.INVALID_REQUEST, "cursor: it names other topics")


def _withhold_forbidden(position: SearchPosition, scope: Scope, access: Access) -> None:
    """Let a search that follows a pattern continue without the topics that have become forbidden.
    If there are too many to list in every response, they stay, and the call is denied."""
    forbidden = [partition for partition in position.ranges if scope.skips(partition.topic)]
    if len(forbidden) > _MISSING_PARTITIONS_MAX:
        return
    denials = {
        name: access.denial(TOPIC, name)
        for name in {partition.topic: None for partition in forbidden}
    }
    position.withhold(
        {
            name: denial
            for name, denial in denials.items()
            if denial is not None and denial.reason is Reason.PERMISSION_DENIED
        }
    )
