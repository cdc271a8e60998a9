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

import duckdb

from millstream_server.cli.invocation.failures import UsageError
from millstream_server.logs.formats.level_names import LEVELS
from millstream_server.sql.columns import folded, sql_literal
from millstream_server.sql.database import Database
from millstream_server.sql.statement import nodes_of
from millstream_server.sql.syntax import (
    BY_SECOND_ARGUMENT,
    Node,
    Syntax,
    arguments_of,
    is_star,
    orders_of,
)

_RANKS = {names[0]: rank for rank, names in enumerate(LEVELS)}
_ORDERING = rf"(?:min|max|greatest|least|{BY_SECOND_ARGUMENT.pattern})"
_ORDERED_LEVEL = re.compile(
    rf"\b(?:{_ORDERING}\s*\(|order\s+by\b)[^();]*\blevel\b(?!:)", re.IGNORECASE
)
_CHAINED_CALL = re.compile(r'\blevel"?\s*\.\s*(?:min|max|greatest|least)\s*\(', re.IGNORECASE)
_LEVEL_COLUMN = re.compile(r'level|(?:min|max)\((?:\w+\.)?"?level"?\)', re.IGNORECASE)
_ALPHABETICAL = (
    "level would be ordered alphabetically here; only min(level), max(level) and ORDER BY level in "
    "a plain SELECT order it by severity. To sort it as text, write level::text"
)


def with_level_order(text: str, database: Database) -> str:
    """Return SQL that orders levels by severity. Raises UsageError where that is not possible, and
    duckdb.Error."""
    if _CHAINED_CALL.search(text):
        raise UsageError(_ALPHABETICAL)
    rewriter = _Rewriter(database)
    for statement, tree in database.statements(text):
        if tree is None:
            if _ORDERED_LEVEL.search(statement):
                raise UsageError(_ALPHABETICAL)
            continue
        if any(rewriter.stays_alphabetical(node) for node in nodes_of(tree)):
            raise UsageError(_ALPHABETICAL)
        original = repr(tree)
        for node in list(nodes_of(tree)):
            rewriter.order_rows(node)
        rewriter.order_extremes(tree)
        if repr(tree) == original:
            continue
        rewritten = database.text_of(tree)
        if database.is_valid(statement) and not database.is_valid(rewritten):
            raise UsageError(_ALPHABETICAL)
        text = text.replace(statement, rewritten)
    return text


class _Rewriter:
    """Changes the nodes of a syntax tree in place."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._syntax = Syntax(database)

    def stays_alphabetical(self, node: Node) -> bool:
        """True if a node may order levels in a way that is not rewritten."""
        function = folded(node.get("function_name", ""))
        if function in ("greatest", "least", "min", "max"):
            return not _is_extreme(node) and any(map(_is_level, arguments_of(node)))
        if "select_list" in node and not any(map(is_star, node["select_list"])):
            return False
        clauses = node.get("modifiers", ())
        orders = [each["expression"] for clause in clauses for each in clause.get("orders", ())]
        numbers = [self._syntax.text(order) for order in orders if order["class"] == "CONSTANT"]
        is_all = any(map(is_star, orders))
        if not numbers and not is_all:
            return False
        names = self._column_names(node)
        if names is None:
            return any(map(_is_level, nodes_of(node)))
        return any(
            _LEVEL_COLUMN.fullmatch(name) and (is_all or str(number) in numbers)
            for number, name in enumerate(names, 1)
        )

    def order_rows(self, node: Node) -> None:
        """Rewrite the ``order by`` of a query, a window or an aggregate."""
        columns = node.get("select_list", [])
        replaced = (each["key"] for column in columns for each in column.get("replace_list", ()))
        if "level" in map(folded, replaced):  # A key would refer to the original column.
            return
        for orders in orders_of(node):
            is_all = orders[0]["expression"].get("columns") and not orders[0]["expression"]["expr"]
            if is_all and any(map(_is_level, columns)) and not any(map(is_star, columns)):
                numbers = map(self._syntax.expression, map(str, range(1, len(columns) + 1)))
                orders[:] = [{**orders[0], "expression": number} for number in numbers]
            for order in orders:
                value = self._syntax.selected(order["expression"], columns)
                if not _is_level(value):
                    continue
                level = self._syntax.text(value)
                if node.get("aggregate_handling") == "FORCE_AGGREGATES" and not _is_extreme(value):
                    level = f"any_value({level})"  # `group by all` does not cover the key.
                order["expression"] = self._syntax.expression(self._key(level))

    def order_extremes(self, tree: Node) -> None:
        """Rewrite ``min``, ``max`` and ``arg_max``. The columns of a query keep their names."""
        syntax = self._syntax
        syntax.keep_column_names(tree, lambda node: _is_extreme(node) or _is_by_level(node))
        for node in list(nodes_of(tree)):
            if _is_extreme(node):
                level = syntax.text(arguments_of(node)[0])
                syntax.replace_call(
                    node, f"arg_{node['function_name']}({level}, {self._key(level)})"
                )
            elif _is_by_level(node):
                argument = arguments_of(node)[1]
                key = syntax.expression(self._key(syntax.text(argument)))
                argument.clear()
                argument.update(key)

    def _key(self, level: str) -> str:
        """Return the SQL by which a level is sorted. Events keep spellings such as ``warn``."""
        ranks = _RANKS | {
            name.lower(): rank for name, rank in self._database.event_levels.ranks.items()
        }
        cases = " ".join(f"WHEN {sql_literal(name)} THEN {rank}" for name, rank in ranks.items())
        return (
            f"CASE WHEN {level} IS NOT NULL THEN struct_pack("
            f"severity := CASE lower({level}::VARCHAR) {cases} ELSE -1 END, written := {level}) END"
        )

    def _column_names(self, query: Node) -> list[str] | None:
        """Return None for a subquery that is not valid on its own."""
        tree = self._database.parse("SELECT 0")
        assert tree is not None
        tree["statements"][0]["node"] = query
        try:
            relation = self._database.query(self._database.text_of(tree))
        except duckdb.Error:
            return None
        return None if relation is None else relation.columns


def _is_level(node: Node) -> bool:
    return folded(node.get("column_names", [""])[-1]) == "level" or _is_extreme(node)


def _is_extreme(node: Node) -> bool:
    if folded(node.get("function_name", "")) not in ("min", "max"):
        return False
    return len(arguments_of(node)) == 1 and _is_level(arguments_of(node)[0])


def _is_by_level(node: Node) -> bool:
    if not BY_SECOND_ARGUMENT.fullmatch(folded(node.get("function_name", ""))):
        return False
    return any(_is_level(each) and not _is_extreme(each) for each in arguments_of(node)[1:2])
