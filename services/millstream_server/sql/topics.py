"""Finds the topics that SQL uses as tables. No I/O."""

import re
from collections.abc import Collection, Iterator
from typing import Any, NamedTuple

from millstream_server.cli.invocation.failures import UsageError
from millstream_server.sql.columns import TABLE, folded
from millstream_server.sql.statement import TOKEN, nodes_of, parts_of

LATEST_SUFFIX = ":latest"

_BEFORE_A_TABLE = ("from", "join", "describe", "summarize", "pivot", "unpivot", "copy")
_BEFORE_A_NEW_TABLE = ("table", "view", "exists")
_AFTER_THE_TABLES = ("select", "where", "by", "having", "qualify", "set", "values")
_AFTER_THE_NAME_OF_A_CTE = re.compile(
    r"\s*(?:\([^()]*\))?\s*as\s*(?:(?:not\s+)?materialized\s*)?\(", re.IGNORECASE
)


class TopicTable(NamedTuple):
    """A table with the records of a topic."""

    name: str
    topic: str
    #: It has only the latest value of each key.
    is_latest: bool


def table_names(text: str, syntax_tree: dict[str, Any] | None) -> list[str]:
    """Return the tables that SQL reads. Without a syntax tree, the result may have other names."""
    names = _possible_tables(text) if syntax_tree is None else _base_tables(syntax_tree)
    return list(dict.fromkeys(names))


def is_logs(name: str) -> bool:
    """True if the name means the table of log lines, as it does with DuckDB's qualifiers."""
    return folded(name).removeprefix("memory.").removeprefix("main.") == TABLE


def qualifiers(syntax_tree: dict[str, Any] | None) -> dict[str, str]:
    """Return the table for each folded name that can stand before a column."""
    tables = (node for node in nodes_of(syntax_tree) if node.get("type") == "BASE_TABLE")
    return {folded(node["alias"] or node["table_name"]): node["table_name"] for node in tables}


def _possible_tables(text: str) -> list[str]:
    """Return the names at the places of tables, except those that the SQL defines."""
    names, defined, previous, is_in_tables = [], set(), "", False
    gap, end = "", 0
    for found in TOKEN.finditer(text):
        gap, end = gap + text[end : found.start()], found.end()
        if not (spelled := found["name"]):
            continue
        word, name = folded(spelled), ".".join(parts_of(spelled))
        if previous in _BEFORE_A_NEW_TABLE or _AFTER_THE_NAME_OF_A_CTE.match(text, end):
            defined.add(folded(name))
        if word in (*_BEFORE_A_TABLE, *_AFTER_THE_TABLES):
            is_in_tables = word in _BEFORE_A_TABLE
        elif previous in _BEFORE_A_TABLE or (is_in_tables and "," in gap):
            names.append(name)
        previous, gap = word, ""
    return [name for name in names if is_logs(name) or folded(name) not in defined]


def _base_tables(tree: Any) -> Iterator[str]:
    """Yield the tables of a syntax tree that no common table expression hides."""
    pending: list[tuple[Any, frozenset[str]]] = [(tree, frozenset())]
    while pending:
        node, hidden = pending.pop()
        if isinstance(node, list):
            pending += ((part, hidden) for part in reversed(node))
        elif isinstance(node, dict):
            if node.get("type") == "RECURSIVE_CTE_NODE":
                hidden |= {folded(node["cte_name"])}
            for entry in node.get("cte_map", {}).get("map", ()):
                pending.append((entry["value"], hidden))
                hidden |= {folded(entry["key"])}
            pending += ((node[key], hidden) for key in reversed(node) if key != "cte_map")
            if node.get("type") == "BASE_TABLE":
                parts = node["catalog_name"], node["schema_name"], node["table_name"]
                if folded(name := ".".join(filter(None, parts))) not in hidden:
                    yield name


def topic_tables(names: Collection[str], topics: Collection[str]) -> list[TopicTable]:
    """Return the tables among these that name a topic. Raises UsageError."""
    tables: dict[str, TopicTable] = {}
    for name in names:
        topic = name.removesuffix(LATEST_SUFFIX)
        similar = (
            [topic] if topic in topics else [one for one in topics if folded(one) == folded(topic)]
        )
        if is_logs(name) or not similar:
            continue
        table = TopicTable(name, similar[0], topic != name)
        if len(similar) > 1 or tables.setdefault(folded(name), table).topic != table.topic:
            raise UsageError(
                f"several topics have the name {topic} apart from case, which SQL ignores; use "
                "only one of them, in its exact spelling"
            )
    return list(tables.values())
