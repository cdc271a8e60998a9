"""Runs a selector and its pipeline as a search."""

from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing

from millstream.v1 import search_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.fields.loki.streams import TOPIC
from millstream_server.logs.fields.times.fine_time import NANOS_PER_MS
from millstream_server.runtime.text.tenants import topic_of_tenant
from millstream_server.runtime.text.topic_patterns import LOG_TOPICS
from millstream_server.search.logql.calls.context import QueryContext
from millstream_server.search.logql.pipeline.label_filters import acceptor_for
from millstream_server.search.logql.rewrites.tenant_label import TENANT_ID, without_matchers_of
from millstream_server.search.logql.syntax.printer import format_query
from millstream_server.search.logql.syntax.tree import LogQuery
from millstream_server.search.results.aggregation import Aggregation
from millstream_server.search.results.unreadable import is_unreadable_warning

_FAILURES_MAX = 3


def scan_filter_of(query: LogQuery) -> str:
    """Return the LogQL for scans. It lacks the matchers that the choice of topics satisfies."""
    return format_query(without_matchers_of(TOPIC, query))


def without_tenant_matchers(context: QueryContext, query: LogQuery) -> LogQuery:
    """Remove the matchers that the choice of tenants satisfies. Workers do not know their label."""
    return without_matchers_of(TENANT_ID, query) if context.has_tenant_label else query


def topic_selection(context: QueryContext, query: LogQuery) -> tuple[str, Callable[[str], bool]]:
    """Return a pattern for the topics of a query, and a test that their names must also pass."""
    matchers = [matcher for matcher in query.matchers if matcher.name == TOPIC]
    tests = list(map(acceptor_for, matchers))
    if context.tenants:
        tests.append(_selected_tenant_topics(context, query).__contains__)
    names_topics = context.tenants or any(matcher.operator in ("=", "=~") for matcher in matchers)
    return "*" if names_topics else LOG_TOPICS, lambda name: all(test(name) for test in tests)


def _selected_tenant_topics(context: QueryContext, query: LogQuery) -> set[str]:
    tenants = set(context.tenants)
    for matcher in query.matchers:
        if matcher.name == TENANT_ID and context.has_tenant_label:
            tenants = set(filter(acceptor_for(matcher), tenants))
    return set(map(topic_of_tenant, tenants))


def covering_ms(times_ns: range) -> range:
    """Widen a time range to whole milliseconds."""
    return range(times_ns.start // NANOS_PER_MS, -(-times_ns.stop // NANOS_PER_MS))


async def search(
    context: QueryContext,
    query: LogQuery,
    times_ms: tuple[int, int | None],
    aggregation: Aggregation,
    options: pb.SearchRequest,
) -> AsyncGenerator[pb.SearchResponse]:
    """Yield the responses of a search over the selected topics. Raises ServiceError, also if a
    search that does not follow new lines ends as incomplete."""
    pattern, accepts_topic = topic_selection(context, query)
    request = pb.SearchRequest(topics=[pattern])
    request.MergeFrom(options)
    scan_filter = scan_filter_of(without_tenant_matchers(context, query))
    responses = context.searches.run_logql(
        scan_filter, request, context.caller, aggregation, times_ms, accepts_topic
    )
    notes: set[str] = set()
    progress = pb.SearchProgress()
    async with aclosing(responses):
        async for response in responses:
            context.scan_notes.difference_update(notes)  # Further scans change their texts.
            notes = {text for text in response.progress.warnings if is_unreadable_warning(text)}
            context.scan_notes.update(notes)
            for policy in response.progress.removing_policies:
                if policy.description not in context.policy_notes:
                    context.policy_notes.append(policy.description)
            progress = response.progress
            yield response
    if not options.follow:
        check_complete(progress)


async def run_aggregation(
    context: QueryContext,
    query: LogQuery,
    times_ms: range,
    aggregation: Aggregation,
) -> None:
    """Pass the selected lines to an aggregation. Raises ServiceError."""
    if not times_ms:
        return
    options = pb.SearchRequest(count=pb.SearchCounting())
    responses = search(context, query, (times_ms.start, times_ms.stop), aggregation, options)
    async with aclosing(responses):
        async for _ in responses:
            pass


def check_complete(progress: pb.SearchProgress) -> None:
    """Raise ServiceError if a partition could not be searched. Loki's clients would take a result
    with a warning for a complete one."""
    if failures := failures_in(progress):
        raise ServiceError(
            Reason.UNAVAILABLE,
            f"a query does not evaluate partial data. {' '.join(failures)} If the query does not "
            'need these topics, add a matcher such as topic="NAME" to its selector.',
        )


def failures_in(progress: pb.SearchProgress) -> list[str]:
    """Describe the partitions that could not be searched completely."""
    sentences = [
        f"Partition {failure.topic}:{failure.partition} could not be searched completely: "
        f"{failure.message.removesuffix('.')}."
        for failure in progress.failures[:_FAILURES_MAX]
    ]
    if len(progress.failures) > _FAILURES_MAX:
        sentences.append(f"In total, {len(progress.failures)} partitions have failed.")
    return sentences
