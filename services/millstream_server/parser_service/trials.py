"""Collects the lines of a trial, and passes them to a worker process.

Even RE2 can need seconds for megabytes of lines. A process keeps that work off the broker's event
loop, and unlike a thread it can be stopped.
"""

import asyncio
from collections.abc import Sequence
from contextlib import aclosing

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from millstream.shared.query_quotes import query_hint
from millstream.v1 import parser_service_pb2 as pb
from millstream.v1 import search_service_pb2 as search_pb
from millstream_metadata.topics.search_mode import reads_events
from millstream_protocol.v1.metadata_command_pb2 import ParserRecord
from millstream_server.catalog.names import invalid
from millstream_server.catalog.store import CatalogStore
from millstream_server.catalog.topic_permissions import TopicItemPermissions
from millstream_server.cluster.topic_scope import Scope
from millstream_server.logs.parsers.definitions.rule import ParserRule
from millstream_server.logs.parsers.topic_parsers import decode_rule, may_hide_lines, rules_for
from millstream_server.parser_service.trial.task import (
    LINES_MAX,
    SEARCH_STOPPED,
    TrialLine,
    TrialTask,
)
from millstream_server.runtime.rpc.account import SEARCH_TIME
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.system.interfaces import Clock
from millstream_server.runtime.system.worker_pool import WorkerPool
from millstream_server.runtime.text.code_spans import as_code, listed_as_code
from millstream_server.search.service import Searches

_WORKER_MODULE = "millstream_server.parser_service.trial.worker"
_WORKERS = 2
_NICENESS = 10
_IDLE_S = 60
_SEARCH_S = 10
_TRIAL_S = 30
_LINE_BYTES_MAX = 8 * 1024 * 1024
# The number of lines in which the worker looks for the condition, if the search cannot.
_UNFILTERED_LINES_MAX = 20 * LINES_MAX


def trial_workers() -> WorkerPool:
    """Return the pool for ``Trials``. Its processes start on demand."""
    return WorkerPool("parser", _WORKER_MODULE, _WORKERS, _NICENESS, idle_s=_IDLE_S)


class _FoundLines(Struct):
    lines: list[TrialLine] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    failures: list[search_pb.SearchFailure] = field(default_factory=list)


class Trials:
    """The trials of one broker. Each counts as a search. The methods raise ServiceError."""

    def __init__(
        self, store: CatalogStore, searches: Searches, workers: WorkerPool, clock: Clock
    ) -> None:
        self._plane = store.authorizer.plane
        self._store = store
        self._searches = searches
        self._clock = clock
        self._workers = workers

    async def on_stored_lines(
        self, record: ParserRecord, since: str, until: str, caller: Caller
    ) -> pb.TestParserResponse:
        """Try a parser on the newest lines that meet its condition."""
        image = self._plane.image
        log_topics = self._store.log_topics
        rule = decode_rule(record.rule)
        request = search_pb.SearchRequest(
            # A search rejects an entry without a topic, but a parser may precede its topics.
            topics=[
                entry
                for entry in record.parser.topics
                if Scope([entry], log_topics, caller.access).topics(image)
            ],
            query=record.parser.where,
            since=since,
            until=until,
            newest_first=True,
            limit=LINES_MAX,
        )
        hints = list(filter(None, [query_hint(record.parser.where)]))
        if not request.topics:
            entries = listed_as_code(record.parser.topics)
            readable = " that you may read" if caller.access.enforced else ""
            hints.append(f"No topic{readable} matches {entries} yet.")
            return pb.TestParserResponse(warnings=hints)
        selected = Scope(request.topics, log_topics, caller.access).topics(image)
        if of_events := sorted(topic.name for topic in selected if reads_events(topic.configs)):
            hints.append(
                f"Searches apply no parser to {as_code(of_events[0])}, which has "
                "`search.mode=events`."
            )
        with self._searches.admitted():
            found = await self._find(request, caller)
            if may_hide_lines(image.catalog.parsers.values(), rule):
                request.query = ""
                request.limit = _UNFILTERED_LINES_MAX
                newest = await self._find(request, caller)
                known = set(newest.lines)
                found.lines = newest.lines + [line for line in found.lines if line not in known]
            topics = {line.topic for line in found.lines}
            stored_rules = {topic: rules_for(image, topic, log_topics) for topic in topics}
            response = await self._run(TrialTask(rule, found.lines, stored_rules), caller)
        response.warnings.extend([*hints, *found.warnings])
        response.failures.extend(found.failures)
        return response

    async def on_given_lines(
        self, record: ParserRecord, texts: Sequence[str], caller: Caller
    ) -> pb.TestParserResponse:
        """Try a parser on lines that are assumed to be in its topics, and to meet its condition."""
        if len(texts) > LINES_MAX:
            raise invalid(f"lines: at most {LINES_MAX} lines can be tested")
        permissions = TopicItemPermissions(self._store, caller)
        stored_rules = tuple(
            _unconditional(other)
            for other in self._plane.image.catalog.parsers.values()
            if other.parser.where in ("", record.parser.where)
            and set(permissions.visible_entries(other.parser)) & set(record.parser.topics)
        )
        now_ms = self._clock.wall_ms()
        lines = [TrialLine("", text.encode(), now_ms) for text in texts]
        task = TrialTask(_unconditional(record), lines, {"": stored_rules})
        with self._searches.admitted():
            return await self._run(task, caller)

    async def newest_lines(
        self, topics: Sequence[str], query: str, caller: Caller
    ) -> list[TrialLine]:
        """Return the newest lines that a search finds within the limits of a trial."""
        request = search_pb.SearchRequest(
            topics=topics, query=query, newest_first=True, limit=LINES_MAX
        )
        with self._searches.admitted():
            return (await self._find(request, caller)).lines

    async def _find(self, request: search_pb.SearchRequest, caller: Caller) -> _FoundLines:
        found = _FoundLines()
        size_bytes = 0
        responses = self._searches.run(request, caller)
        try:
            async with asyncio.timeout(_SEARCH_S), aclosing(responses):
                async for response in responses:
                    found.lines.extend(map(_line_of, response.hits))
                    found.warnings = list(response.progress.warnings)
                    found.failures = list(response.progress.failures)
                    size_bytes += response.ByteSize()
                    if size_bytes >= _LINE_BYTES_MAX:
                        break
        except TimeoutError:
            found.warnings.append(
                f"{SEARCH_STOPPED} after {_SEARCH_S} seconds. To test older lines, "
                "choose an earlier time range."
            )
        return found

    async def _run(self, task: TrialTask, caller: Caller) -> pb.TestParserResponse:
        if not task.lines:
            return pb.TestParserResponse()
        started_ms = self._clock.monotonic_ms()
        try:
            async with asyncio.timeout(_TRIAL_S):
                result = await self._workers.submit(msgspec.msgpack.encode(task))
        except TimeoutError:
            raise invalid(
                f"the test took more than {_TRIAL_S} seconds; simplify the format"
            ) from None
        finally:
            caller.account.charge(SEARCH_TIME, (self._clock.monotonic_ms() - started_ms) / 1000)
        return pb.TestParserResponse.FromString(result)


def _unconditional(record: ParserRecord) -> ParserRule:
    return replace(decode_rule(record.rule), alternatives=((),))


def _line_of(hit: search_pb.SearchHit) -> TrialLine:
    record = hit.record
    return TrialLine(
        hit.topic,
        record.value,
        record.timestamp_ms,
        key=record.key if record.HasField("key") else None,
        headers=tuple(
            (header.name, header.value if header.HasField("value") else None)
            for header in record.headers
        ),
    )
