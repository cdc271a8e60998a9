"""Makes ``min``, ``max`` and ``order by`` treat the column ``level`` by severity.

``max(level)`` becomes ``arg_max(level, KEY)``, and ``order by level`` becomes ``order by KEY``. The
key is the rank and then the value. Custom levels thus come first, and a column ``level`` that the
SQL defines with other values keeps its usual order.

An ENUM would order levels in a third to a half of the CPU time (DuckDB 2.0, the JSON lines of the
search benchmark, interleaved rounds), but it cannot have the collation that ignores case.
``level like 'err%'`` and a join with ``'error'`` then find no line, and ``max`` is alphabetical
again after ``coalesce`` or ``union``. A macro cannot change ``order by``. DuckDB itself parses and
prints the SQL here, with ``json_serialize_sql`` and its inverse.
"""

import re
from collections.abc import Callable
from typing import Any

import duckdb

from millstream_server.logs.formats.level_names import LEVELS
from millstream_server.sql.columns import folded
from millstream_server.sql.database import Database
from millstream_server.sql.statement import nodes_of

_Node = dict[str, Any]
_RANKS = " ".join(f"WHEN '{names[0]}' THEN {rank}" for rank, names in enumerate(LEVELS))
_KEY = (
    "CASE WHEN {0} IS NOT NULL THEN struct_pack("
    f"severity := CASE lower({{0}}::VARCHAR) {_RANKS} ELSE -1 END, written := {{0}}) END"
)
# The members of a call with its function and its arguments. They depend on the version of DuckDB.
_CALL_MEMBERS = ("function_name", "qualified_name", "arguments", "children")
_BY_SECOND_ARGUMENT = re.compile(r"arg_?(?:min|max)(?:_null)?|(?:min|max)_by")
_ORDERING = rf"(?:min|max|greatest|least|{_BY_SECOND_ARGUMENT.pattern})"
_ORDERED_LEVEL = re.compile(rf"\b(?:{_ORDERING}\s*\(|order\s+by\b)[^();]*\blevel\b", re.IGNORECASE)
_CHAINED_CALL = re.compile(r'\blevel"?\s*\.\s*(?:min|max|greatest|least)\s*\(', re.IGNORECASE)
_LEVEL_COLUMN = re.compile(r'level|(?:min|max)\((?:\w+\.)?"?level"?\)', re.IGNORECASE)
_WARNING = (
    "level is ordered alphabetically; only min(level), max(level) and ORDER BY level in a plain "
    "SELECT order it by severity"
)


def with_level_order(text: str, database: Database, warn: Callable[[str], None]) -> str:
    """Return SQL that orders levels by severity. Raises duckdb.Error."""
    if _CHAINED_CALL.search(text):
        warn(_WARNING)
    tree = database.parse(text)
    if tree is None:
        if _ORDERED_LEVEL.search(text):
            warn(_WARNING)
        return text
    original = repr(tree)
    rewriter = _Rewriter(database)
    if any(rewriter.stays_alphabetical(node) for node in nodes_of(tree)):
        warn(_WARNING)
    for node in list(nodes_of(tree)):
        rewriter.order_rows(node)
    for node in list(nodes_of(tree)):
        rewriter.order_extremes(node)
    if repr(tree) == original:
        return text
    try:
        rewritten = database.text_of(tree)
        database.query(rewritten)
    except duckdb.Error:  # The original may still be valid, or else it gives the clearer error.
        warn(_WARNING)
        return text
    return rewritten


class _Rewriter:
    """Changes the nodes of a syntax tree in place."""

    def __init__(self, database: Database) -> None:
        self._database = database

    def stays_alphabetical(self, node: _Node) -> bool:
        """True if a node may order levels in a way that is not rewritten."""
        function = folded(node.get("function_name", ""))
        if function in ("greatest", "least", "min", "max"):
            return not _is_extreme(node) and any(map(_is_level, _arguments(node)))
        if "select_list" in node and not any(map(_is_star, node["select_list"])):
            return False
        clauses = node.get("modifiers", ())
        orders = [each["expression"] for clause in clauses for each in clause.get("orders", ())]
        numbers = [self._text(order) for order in orders if order["class"] == "CONSTANT"]
        is_all = any(map(_is_star, orders))
        if not numbers and not is_all:
            return False
        names = self._column_names(node)
        return names is None or any(
            _LEVEL_COLUMN.fullmatch(name) and (is_all or str(number) in numbers)
            for number, name in enumerate(names, 1)
        )

    def order_rows(self, node: _Node) -> None:
        """Rewrite the ``order by`` of a query, a window or an aggregate."""
        columns = node.get("select_list", [])
        replaced = (each["key"] for column in columns for each in column.get("replace_list", ()))
        if "level" in map(folded, replaced):  # A key would refer to the original column.
            return
        clauses = [*node.get("modifiers", ()), node.get("order_bys") or {}]
        if node.get("class") == "WINDOW":
            clauses.append(node)
        for orders in (clause["orders"] for clause in clauses if clause.get("orders")):
            is_all = orders[0]["expression"].get("columns") and not orders[0]["expression"]["expr"]
            if is_all and any(map(_is_level, columns)) and not any(map(_is_star, columns)):
                numbers = map(self._expression, map(str, range(1, len(columns) + 1)))
                orders[:] = [{**orders[0], "expression": number} for number in numbers]
            for order in orders:
                value = self._selected(order["expression"], columns)
                if not _is_level(value):
                    continue
                level = self._text(value)
                if node.get("aggregate_handling") == "FORCE_AGGREGATES" and not _is_extreme(value):
                    level = f"any_value({level})"  # `group by all` does not cover the key.
                order["expression"] = self._expression(_KEY.format(level))

    def order_extremes(self, node: _Node) -> None:
        """Rewrite ``min``, ``max`` and ``arg_max``. The columns of a query keep their names."""
        for column in node.get("select_list", ()):
            if (
                not column["alias"]
                and not _is_star(column)
                and any(_is_extreme(each) or _is_by_level(each) for each in nodes_of(column))
            ):
                column["alias"] = self._text(column)
        if _is_extreme(node):
            level = self._text(_arguments(node)[0])
            call = self._expression(f"arg_{node['function_name']}({level}, {_KEY.format(level)})")
            node.update({member: call[member] for member in _CALL_MEMBERS if member in call})
        elif _is_by_level(node):
            argument = _arguments(node)[1]
            key = self._expression(_KEY.format(self._text(argument)))
            argument.clear()
            argument.update(key)

    def _column_names(self, query: _Node) -> list[str] | None:
        """Return None for a subquery that is not valid on its own."""
        tree = self._database.parse("SELECT 0")
        assert tree is not None
        tree["statements"][0]["node"] = query
        try:
            relation = self._database.query(self._database.text_of(tree))
        except duckdb.Error:
            return None
        return None if relation is None else relation.columns

    def _selected(self, order: _Node, columns: list[_Node]) -> _Node:
        """Return the column that an expression names by its number or alias, or the expression."""
        if order["class"] == "CONSTANT" and not any(map(_is_star, columns)):
            numbered = {str(number): column for number, column in enumerate(columns, 1)}
            return numbered.get(self._text(order), order)
        name = list(map(folded, order.get("column_names", ())))
        return next((column for column in columns if [folded(column["alias"])] == name), order)

    def _expression(self, text: str) -> _Node:
        return _select_list(self._database.parse(f"SELECT {text}"))[0]

    def _text(self, expression: _Node) -> str:
        tree = self._database.parse("SELECT 0")
        assert tree is not None
        _select_list(tree)[0] = {**expression, "alias": ""}
        return self._database.text_of(tree).removeprefix("SELECT ")


def _select_list(tree: Any) -> list[_Node]:
    columns: list[_Node] = tree["statements"][0]["node"]["select_list"]
    return columns


def _arguments(call: _Node) -> list[_Node]:
    return call.get("children") or [each["expression"] for each in call.get("arguments", ())]


def _is_level(node: _Node) -> bool:
    return folded(node.get("column_names", [""])[-1]) == "level" or _is_extreme(node)


def _is_extreme(node: _Node) -> bool:
    if folded(node.get("function_name", "")) not in ("min", "max"):
        return False
    return len(_arguments(node)) == 1 and _is_level(_arguments(node)[0])


def _is_by_level(node: _Node) -> bool:
    if not _BY_SECOND_ARGUMENT.fullmatch(folded(node.get("function_name", ""))):
        return False
    return any(_is_level(each) and not _is_extreme(each) for each in _arguments(node)[1:2])


def _is_star(column: _Node) -> bool:
    return any(node.get("class") == "STAR" for node in nodes_of(column))
