"""Finds the reasons why a query would miss lines, before any of its searches runs."""

from collections.abc import Iterable
from itertools import chain

from millstream_server.logs.fields.loki.streams import EXTRACTED, TOPIC
from millstream_server.runtime.rpc.access import topics
from millstream_server.search.logql.calls.context import QueryContext
from millstream_server.search.logql.calls.searching import topic_selection
from millstream_server.search.logql.pipeline.stages import may_change
from millstream_server.search.logql.rewrites.own_topic import with_own_topic
from millstream_server.search.logql.syntax import tree
from millstream_server.search.logql.syntax.selections import selections_in

_HIDDEN_FIELD = (
    f"The label {TOPIC} is the Millstream topic that stores a line. For a parsed field with that "
    f"name, use {TOPIC}{EXTRACTED}."
)


async def check_queries(context: QueryContext, *queries: tree.Query) -> list[str]:
    """Return warnings for the response. Raises ServiceError if a tenant or a selector names a topic
    that the caller may not read, whether or not it exists."""
    caller = context.caller
    warnings = []
    await caller.access.check(topics(context.tenant_topics))
    for selection in chain.from_iterable(map(selections_in, map(with_own_topic, queries))):
        query = selection.query
        named = [
            matcher.value
            for matcher in query.matchers
            if (matcher.name, matcher.operator) == (TOPIC, "=") and matcher.value
        ]
        await caller.access.check(topics(named))
        if not (named or context.tenants):
            warnings += await context.searches.access_hints(
                caller, *topic_selection(context, query)
            )
        if _uses_hidden_field(query.stages, TOPIC in selection.grouped):
            warnings.append(_HIDDEN_FIELD)
    return list(dict.fromkeys(warnings))


def _uses_hidden_field(stages: Iterable[tree.Stage], is_grouped: bool) -> bool:
    """True if the stored label ``topic`` is used after a parser that may find such a field."""
    is_parsed = False
    for stage in stages:
        if is_parsed and _filters_or_renames_topic(stage):
            return True
        if may_change(stage, TOPIC, is_present=True):
            return False
        is_parsed |= may_change(stage, TOPIC, is_present=False)
    return is_parsed and is_grouped


def _filters_or_renames_topic(stage: tree.Stage) -> bool:
    if isinstance(stage, tree.LabelFormat):
        return any(source == TOPIC for _, source in stage.assignments)
    if isinstance(stage, tree.Junction):
        return any(map(_filters_or_renames_topic, stage.filters))
    return isinstance(stage, tree.Matcher | tree.Comparison) and stage.name == TOPIC
