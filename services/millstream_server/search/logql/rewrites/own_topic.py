"""Lets a line's own field ``topic`` replace the label that Millstream adds.

After ``| json``, the added label remains, and the field is called ``topic_extracted``. A query that
extracts ``topic`` by name, or inserts it in a template after a parser, can only mean the field.
Such a parser is followed by ``| label_format topic=topic_extracted``, unless the query knows the
longer name.
"""

from millstream_server.logs.fields.loki.streams import EXTRACTED, TOPIC
from millstream_server.search.logql.pipeline.formats import templates_of
from millstream_server.search.logql.rewrites.nodes import with_replaced
from millstream_server.search.logql.syntax import tree
from millstream_server.search.logql.syntax.printer import format_query

_RENAME = tree.LabelFormat(((TOPIC, TOPIC + EXTRACTED),))


def with_own_topic[Query: tree.Query](query: Query) -> Query:
    """Return a query in which the field has replaced the label, wherever the query means it."""
    if TOPIC + EXTRACTED in format_query(query):
        return query
    return with_replaced(query, tree.LogQuery, _with_renames)


def _with_renames(query: tree.LogQuery) -> tree.LogQuery:
    is_inserted = False
    reversed_stages: list[tree.Stage] = []
    for stage in reversed(query.stages):
        if isinstance(stage, tree.Json | tree.Logfmt) and stage.extractions:
            if any(name == TOPIC for name, _ in stage.extractions):
                reversed_stages.append(_RENAME)
        elif is_inserted and isinstance(stage, tree.Json | tree.Logfmt | tree.Unpack):
            reversed_stages.append(_RENAME)
        is_inserted |= any(TOPIC in template.labels for template in templates_of(stage))
        reversed_stages.append(stage)
    return tree.LogQuery(query.matchers, tuple(reversed(reversed_stages)))
