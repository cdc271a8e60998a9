"""Applies all rewrites to a query."""

from functools import partial

from millstream_server.search.logql.rewrites.nodes import with_replaced
from millstream_server.search.logql.rewrites.own_topic import with_own_topic
from millstream_server.search.logql.rewrites.tenant_label import with_tenant_label
from millstream_server.search.logql.syntax import tree
from millstream_server.search.logql.syntax.parser import parse
from millstream_server.search.logql.syntax.printer import format_query
from millstream_server.search.logql.templates.functions.table import NOW, NOW_VARIABLE
from millstream_server.search.logql.templates.parser import parse_template


def runnable[Query: tree.Query](query: Query, now_ns: int, *, has_tenant_label: bool) -> Query:
    """Return the query that searches run. Raises LogQLError if that exceeds a limit."""
    result = with_replaced(with_own_topic(query), tree.Template, partial(_with_now, now_ns))
    if has_tenant_label:
        result = with_tenant_label(result)
    if result != query:
        parse(format_query(result), may_match_all=True)  # Workers parse it with the same limits.
    return result


def _with_now(now_ns: int, template: tree.Template) -> tree.Template:
    if NOW not in parse_template(template.text).functions:
        return template
    return tree.Template(f'{{{{{NOW_VARIABLE} := unixToTime "{now_ns:019}"}}}}{template.text}')
