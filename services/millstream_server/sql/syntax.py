"""Reads and changes DuckDB's syntax trees. DuckDB itself parses and prints their expressions."""

import re
from collections.abc import Callable, Iterator
from typing import Any

from millstream_server.sql.columns import folded
from millstream_server.sql.database import Database
from millstream_server.sql.statement import nodes_of

type Node = dict[str, Any]

#: The aggregates that sort by their second argument.
BY_SECOND_ARGUMENT = re.compile(r"arg_?(?:min|max)(?:_null)?|(?:min|max)_by")
# The members of a call with its function and its arguments. They depend on the version of DuckDB.
_CALL_MEMBERS = ("function_name", "schema", "qualified_name", "arguments", "children")


class Syntax:
    """Converts between expressions and their text. Its methods raise duckdb.Error."""

    def __init__(self, database: Database) -> None:
        self._database = database

    def expression(self, text: str) -> Node:
        """Parse an expression."""
        return _select_list(self._database.parse(f"SELECT {text}"))[0]

    def text(self, expression: Node) -> str:
        """Print an expression without its alias."""
        tree = self._database.parse("SELECT 0")
        assert tree is not None
        _select_list(tree)[0] = {**expression, "alias": ""}
        return self._database.text_of(tree).removeprefix("SELECT ")

    def selected(self, order: Node, columns: list[Node]) -> Node:
        """Return the column that an expression names by its number or alias, or the expression."""
        if order["class"] == "CONSTANT" and not any(map(is_star, columns)):
            numbered = {str(number): column for number, column in enumerate(columns, 1)}
            return numbered.get(self.text(order), order)
        name = list(map(folded, order.get("column_names", ())))
        return next((column for column in columns if [folded(column["alias"])] == name), order)

    def replace_call(self, call: Node, text: str) -> None:
        """Change the function and the arguments of a call, but keep its window and its filter."""
        other = self.expression(text)
        call.update({member: other[member] for member in _CALL_MEMBERS if member in other})

    def keep_column_names(self, tree: Node, will_change: Callable[[Node], bool]) -> None:
        """Give an alias to each column that is named after an expression which will change."""
        for column in [each for node in nodes_of(tree) for each in node.get("select_list", ())]:
            is_named = column["alias"] or is_star(column)
            if not is_named and any(map(will_change, nodes_of(column))):
                column["alias"] = self.text(column)


def arguments_of(call: Node) -> list[Node]:
    """Return the arguments of a function."""
    return call.get("children") or [each["expression"] for each in call.get("arguments", ())]


def orders_of(node: Node) -> Iterator[list[Node]]:
    """Yield the items of each ``order by`` of a query, a window or an aggregate."""
    clauses = [*node.get("modifiers", ()), node.get("order_bys") or {}]
    if node.get("class") == "WINDOW":
        clauses.append(node)
    return (clause["orders"] for clause in clauses if clause.get("orders"))


def is_star(column: Node) -> bool:
    """True if an expression stands for several columns."""
    return any(node.get("class") == "STAR" for node in nodes_of(column))


def _select_list(tree: Any) -> list[Node]:
    columns: list[Node] = tree["statements"][0]["node"]["select_list"]
    return columns
