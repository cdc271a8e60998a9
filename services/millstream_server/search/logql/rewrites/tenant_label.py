"""Provides Loki's label ``__tenant_id__`` to a query of several tenants that names it.

The label follows from the name of a line's topic. Its matchers in a selector choose topics,
in ``calls.searching``. For every other use, a first stage sets the label. That stage runs line by
line, so the usual sums are instead grouped by ``topic`` and relabelled afterwards.
"""

import re
from typing import cast

from msgspec.structs import replace

from millstream_server.logs.fields.loki.streams import TOPIC
from millstream_server.runtime.text.tenants import (
    DEFAULT_TENANT,
    DEFAULT_TENANT_TOPIC,
    TENANT_PREFIX,
)
from millstream_server.search.logql.pipeline.stages import may_change
from millstream_server.search.logql.syntax import tree
from millstream_server.search.logql.syntax.printer import format_query

TENANT_ID = "__tenant_id__"

_TEMPLATE = tree.Template(
    f'{{{{if eq .{TOPIC} "{DEFAULT_TENANT_TOPIC}"}}}}{DEFAULT_TENANT}'
    f'{{{{else}}}}{{{{trimPrefix "{TENANT_PREFIX}" .{TOPIC}}}}}{{{{end}}}}'
)
_SET_LABEL = tree.LabelFormat(((TENANT_ID, _TEMPLATE),))


def without_matchers_of(name: str, query: tree.LogQuery) -> tree.LogQuery:
    """Remove the matchers of one label from a selector."""
    return replace(query, matchers=tuple(each for each in query.matchers if each.name != name))


def with_tenant_label[Query: tree.Query](query: Query) -> Query:
    """Return a query whose lines have the label, if the query names it."""
    return cast(Query, _labelled(query)) if TENANT_ID in format_query(query) else query


def _labelled(node: tree.Query) -> tree.Query:
    if isinstance(node, tree.LogQuery):
        return replace(node, stages=(_SET_LABEL, *node.stages))
    return _labelled_metric(node)


def _labelled_metric(node: tree.MetricQuery) -> tree.MetricQuery:
    match node:
        case tree.RangeAggregation(function="absent_over_time"):
            return _with_absent_tenant(replace(node, query=_labelled(node.query)))
        case tree.RangeAggregation():
            return replace(node, query=_labelled(node.query))
        case tree.VectorAggregation() if _can_sum_by_topic(node):
            return _summed_by_topic(node)
        case tree.VectorAggregation() | tree.LabelReplace():
            return replace(node, operand=_labelled_metric(node.operand))
        case tree.BinaryOperation():
            return replace(
                node, left=_labelled_metric(node.left), right=_labelled_metric(node.right)
            )
    return node


def _with_absent_tenant(node: tree.RangeAggregation) -> tree.MetricQuery:
    """Like any label whose only matcher is an equality, the tenant is a label of the result."""
    match [matcher for matcher in node.query.matchers if matcher.name == TENANT_ID]:
        case [tree.Matcher(operator="=", value=tenant)]:
            return tree.LabelReplace(node, TENANT_ID, tenant.replace("$", "$$"), TENANT_ID, ".*")
    return node


def _can_sum_by_topic(node: tree.VectorAggregation) -> bool:
    """True for a sum by named labels, whose operand uses the tenant only in its selector."""
    operand = node.operand
    if node.function != "sum" or (node.grouping and node.grouping.without):
        return False
    if not isinstance(operand, tree.RangeAggregation) or operand.grouping:
        return False
    if operand.function == "absent_over_time":
        return False
    rest = replace(operand, query=without_matchers_of(TENANT_ID, operand.query))
    return TENANT_ID not in format_query(rest) and not any(
        may_change(stage, TOPIC, is_present=True) or isinstance(stage, tree.Keep)
        for stage in operand.query.stages
    )


def _summed_by_topic(node: tree.VectorAggregation) -> tree.VectorAggregation:
    if node.grouping is None or TENANT_ID not in node.grouping.names:
        return node
    names = {*node.grouping.names, TOPIC} - {TENANT_ID}
    by_topic = replace(node, grouping=tree.Grouping(tuple(sorted(names))))
    regex = f"{re.escape(TENANT_PREFIX)}(.*)"
    named = tree.LabelReplace(by_topic, TENANT_ID, "$1", TOPIC, regex)
    labelled = tree.LabelReplace(named, TENANT_ID, DEFAULT_TENANT, TOPIC, DEFAULT_TENANT_TOPIC)
    return replace(node, operand=labelled)
