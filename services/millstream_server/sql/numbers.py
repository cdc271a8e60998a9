"""Prevents two wrong results that DuckDB would compute from numbers without an error.

A column that mixes numbers with other values is text. ``sum`` rejects text, but ``max``, ``median``
and ``order by … limit`` would sort it alphabetically, where 9 follows 10. They fail here instead.

DuckDB truncates an interpolated quantile of a DECIMAL to its scale, so that the median of 0.1 and
0.2 is 0.1. Such an argument is converted to a DOUBLE, which is also the type of an average.
"""

import re
from collections.abc import Collection, Iterator

from millstream_server.cli.invocation.failures import UsageError
from millstream_server.sql.columns import folded, quoted
from millstream_server.sql.database import NUMBER_AS_DOUBLE, Database
from millstream_server.sql.statement import TOKEN, nodes_of, parts_of, readings_of
from millstream_server.sql.syntax import BY_SECOND_ARGUMENT, Node, Syntax, arguments_of, orders_of

_INTERPOLATING = ("median", "mad", "quantile_cont", "percentile_cont")
_SORTING = re.compile(r"min|max|greatest|least|median|quantile(?:_disc)?|percentile_disc")
# For the statements that have no syntax tree.
_SORTING_TEXT = re.compile(
    rf"\b(?:{_SORTING.pattern})\s*\(([^()]*)\)|\b(?:{BY_SECOND_ARGUMENT.pattern})\s*\([^()]*,([^()]*)\)"
    r"|\border\s+by\b([^();]*)\blimit\b",
    re.IGNORECASE,
)
_INTERPOLATION_TEXT = re.compile(
    rf"\b({'|'.join(_INTERPOLATING)})\s*\((?![^;]*?(?:::|\bas)\s*double)", re.IGNORECASE
)


def with_exact_numbers(
    text: str, database: Database, mixed: Collection[str], *, has_decimals: bool
) -> str:
    """Return SQL whose quantiles are not truncated. ``mixed`` has the folded names of the text
    columns with numbers. Raises UsageError and duckdb.Error."""
    if not mixed and not has_decimals:
        return text
    syntax = Syntax(database)
    for statement, tree in database.statements(text):
        names = _sorted_in_text(statement) if tree is None else _sorted_in_tree(syntax, tree)
        if name := next((name for name in names if folded(name) in mixed), None):
            column = name if name.isidentifier() else quoted(name)
            raise UsageError(
                f"{name} is text, because a numeric type would lose some of its values, and text "
                f"is sorted alphabetically; write try_cast({column} as double) to use only its "
                f"numbers, or {column}::text to sort it as text"
            )
        if not has_decimals:
            continue
        if tree is not None and _widen_quantiles(syntax, tree):
            text = text.replace(statement, database.text_of(tree))
        elif tree is None and (call := _INTERPOLATION_TEXT.search(statement)):
            raise UsageError(
                f"outside a plain SELECT, {call[1]} would truncate a DECIMAL; cast its argument, "
                "as in price::double"
            )
    return text


def _sorted_in_text(statement: str) -> Iterator[str]:
    for found in _SORTING_TEXT.finditer(statement):
        part = "".join(filter(None, found.groups()))
        for token in TOKEN.finditer(part):
            if token["name"] and not part.startswith("::", token.end()):
                yield from readings_of(parts_of(token["name"]))


def _sorted_in_tree(syntax: Syntax, tree: Node) -> Iterator[str]:
    """Yield the columns of tables whose order decides the values of a result."""
    nodes = list(nodes_of(tree))
    aliased = {folded(node["alias"]): node for node in nodes if "class" in node and node["alias"]}
    defined = {
        folded(one["key"]) for node in nodes for one in node.get("cte_map", {}).get("map", ())
    }
    for query in (node for node in nodes if "modifiers" in node):
        own = list(nodes_of(query, with_subqueries=False))
        tables = {folded(node["table_name"]) for node in own if node.get("type") == "BASE_TABLE"}
        for key in (key for node in own for key in _sort_keys(syntax, node)):
            reference = key.get("column_names", ())
            if reference and tables <= defined:  # The name may be an alias from a subquery.
                reference = aliased.get(folded(reference[-1]), key).get("column_names", ())
            yield from readings_of(tuple(reference))


def _sort_keys(syntax: Syntax, node: Node) -> Iterator[Node]:
    """Yield the expressions by which a node sorts. A query without a limit may sort its rows by
    anything, because it returns them all."""
    function = folded(node.get("function_name", ""))
    if _SORTING.fullmatch(function):
        yield from arguments_of(node) or [{"column_names": [node["schema"]]}]
    elif BY_SECOND_ARGUMENT.fullmatch(function):
        yield from arguments_of(node)[1:2]
    modifiers = node.get("modifiers", ())
    if not modifiers or any(each["type"].startswith("LIMIT") for each in modifiers):
        for orders in orders_of(node):
            for order in orders:
                yield syntax.selected(order["expression"], node.get("select_list", []))


def _widen_quantiles(syntax: Syntax, tree: Node) -> bool:
    """Convert the numeric arguments of quantiles to doubles. Returns False if there are none."""
    calls = list(filter(_interpolates, nodes_of(tree)))
    syntax.keep_column_names(tree, _interpolates)
    for call in reversed(calls):
        arguments = arguments_of(call)
        if not arguments:  # In `price.median()`, the parser takes the column for a schema.
            syntax.replace_call(call, f"{call['function_name']}({quoted(call['schema'])})")
            arguments = arguments_of(call)
        within_group = [order["expression"] for orders in orders_of(call) for order in orders]
        is_ordered_set = call["class"] == "FUNCTION" and within_group and len(arguments) == 1
        value = within_group[0] if is_ordered_set else arguments[0]
        widened = syntax.expression(f"{NUMBER_AS_DOUBLE}({syntax.text(value)})")
        value.clear()
        value.update(widened)
    return bool(calls)


def _interpolates(node: Node) -> bool:
    return folded(node.get("function_name", "")) in _INTERPOLATING
