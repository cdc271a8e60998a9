"""Finds the log queries within a query, and what the query does with their lines."""

from collections.abc import Iterator

from msgspec import Struct

from millstream_server.search.logql.syntax import tree


class Selection(Struct, frozen=True):
    """One log query, with all its filters, and the functions around it."""

    query: tree.LogQuery
    #: The labels that the enclosing aggregations and operators name.
    grouped: frozenset[str] = frozenset()
    #: The label of ``unwrap``, if there is one.
    unwrapped: str = ""
    range_ns: int = 0
    offset_ns: int = 0

    def times_ns(self, first_ns: int, last_ns: int) -> range:
        """Return the times of the lines that a query reads for results at these times."""
        return range(
            max(0, first_ns - self.range_ns - self.offset_ns), last_ns - self.offset_ns + 1
        )


def selections_in(node: tree.Query, grouped: frozenset[str] = frozenset()) -> Iterator[Selection]:
    """Yield each log query."""
    match node:
        case tree.LogQuery():
            yield Selection(node)
        case tree.RangeAggregation():
            unwrap = node.unwrap or tree.Unwrap("")
            query = tree.LogQuery(node.query.matchers, node.query.stages + unwrap.filters)
            names = grouped | _names_of(node.grouping)
            yield Selection(query, names, unwrap.name, node.range_ns, node.offset_ns)
        case tree.VectorAggregation():
            yield from selections_in(node.operand, grouped | _names_of(node.grouping))
        case tree.LabelReplace():
            yield from selections_in(node.operand, grouped | {node.source})
        case tree.BinaryOperation():
            for operand in (node.left, node.right):
                yield from selections_in(operand, grouped | _names_of(node.matching))


def _names_of(grouping: tree.Grouping | None) -> frozenset[str]:
    return frozenset(grouping.names if grouping else ())
