"""Finds out which columns and rows the user's SQL needs. No I/O.

Fields have names such as ``@route`` and ``http.status``, which SQL would read as an absolute value
and as a table's column. Such names are put in quotes before DuckDB gets the text.
"""

import re
from collections.abc import Collection, Container, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from millstream_server.sql.columns import DERIVED_FIELDS, TABLE, folded, quoted

#: A name as it is split at its dots, such as ``("logs", "http", "status")``.
Reference = tuple[str, ...]

_PART = r'(?:"(?:[^"]|"")+"|@?[^\W\d][\w$]*)'
_NAME = rf"{_PART}(?:\.{_PART})*"
# Comments, strings and numbers are matched only so that no name is found within them.
TOKEN = re.compile(
    r"--[^\n]*|/\*.*?\*/|[eE]'(?:[^'\\]|\\.|'')*'|'[^']*'|\$(?P<tag>\w*)\$.*?\$(?P=tag)\$|\d[\w.]*"
    rf"|(?P<name>{_NAME})",
    re.DOTALL,
)
# Other tokens are matched only so that no calculation is found within them.
_CALCULATION = re.compile(
    r"--[^\n]*|/\*.*?\*/|'[^']*'"
    rf"|\b(?:sum|avg|round)\s*\(\s*({_NAME})\s*[,)]|[-*/+]\s*({_NAME})"
    rf"|({_NAME})(?=\s*(?:[*+]|/(?!\*)|-(?![->])))|{_NAME}",
    re.IGNORECASE | re.DOTALL,
)
_PLAIN_COLUMN = rf"(?:\*|{_NAME}(?:\s+as\s+{_PART})?)"
_FIRST_ROWS = re.compile(
    rf"\s*(?:select\s+{_PLAIN_COLUMN}(?:\s*,\s*{_PLAIN_COLUMN})*\s+)?"
    rf"from\s+{TABLE}\s+limit\s+(?P<limit>[0-9]{{1,9}})[\s;]*",
    re.IGNORECASE,
)
_DESCRIPTION = re.compile(r"\s*(?:describe|desc|show)\s[^;]*[\s;]*", re.IGNORECASE)
_FUNCTIONS_OF_SQL_TEXT = ("query", "query_table")


@dataclass(frozen=True)
class Needs:
    """The parts of the table that some SQL reads."""

    # Everything that may name a column of the table. Some of these are aliases instead.
    references: Sequence[Reference]
    # The folded names that the SQL defines with AS, and the columns of its topics.
    aliases: Collection[str]
    # The folded names with which the SQL calculates, as in `sum(price)` or `price * 2`.
    amounts: Collection[str]
    # The SQL also reads columns that it does not name, as `select *` does.
    all_columns: bool
    # The number of lines that suffice. None: the SQL needs all lines.
    lines_max: int | None
    # The SQL only lists columns, and reads no line.
    is_description: bool


def needs_of(text: str, syntax_tree: dict[str, Any] | None) -> Needs:
    """Return the needs of SQL. DuckDB supplies a syntax tree only for plain queries, so any word
    of another statement may be a column."""
    nodes = list(nodes_of(syntax_tree))
    references = [tuple(node["column_names"]) for node in nodes if "column_names" in node]
    references += [(name,) for node in nodes for name in node.get("using_columns", ())]
    all_columns = syntax_tree is None or _reads_unnamed_columns(nodes, references)
    if syntax_tree is None:
        references = [parts_of(found["name"]) for found in TOKEN.finditer(text) if found["name"]]
    # In `message.lower()`, the parser takes the column for the function's schema.
    references += [(node["schema"],) for node in nodes if _is_method_call(node)]
    first_rows = _FIRST_ROWS.fullmatch(text)
    return Needs(
        references=list(dict.fromkeys(references)),
        aliases={folded(node["alias"]) for node in nodes if node.get("alias")},
        amounts={
            folded(name)
            for found in _CALCULATION.finditer(text)
            for name in readings_of(parts_of("".join(found.groups(""))))
        },
        all_columns=all_columns,
        lines_max=max(1, int(first_rows["limit"])) if first_rows else None,
        is_description=bool(_DESCRIPTION.fullmatch(text)),
    )


def readings_of(reference: Reference) -> list[str]:
    """Return the columns that a reference may mean, the longest first. Its first parts may name a
    table."""
    return [".".join(reference[start:]) for start in range(len(reference))]


def with_quoted_names(text: str, columns: Container[str] = ()) -> str:
    """Put quotes around the derived fields, and around these folded names of columns."""

    def replacement(found: re.Match[str]) -> str:
        spelled = re.findall(_PART, found["name"] or "")
        for start, name in enumerate(readings_of(parts_of(found["name"] or ""))):
            needs_quotes = "." in name or name.startswith("@")
            if needs_quotes and (folded(name) in columns or folded(name) in DERIVED_FIELDS):
                return ".".join([*spelled[:start], quoted(name)])
        for index, part in enumerate(spelled):  # A member of a column, as in `c.@key.id`.
            if part.startswith("@") and folded(part) in columns:
                return ".".join([*spelled[:index], quoted(part), *spelled[index + 1 :]])
        return found[0]

    return TOKEN.sub(replacement, text)


def parts_of(name: str) -> Reference:
    """Split a name of SQL at its dots, and remove its quotes."""
    parts = re.findall(_PART, name)
    return tuple(part[1:-1].replace('""', '"') if part[0] == '"' else part for part in parts)


def nodes_of(tree: Any, *, with_subqueries: bool = True) -> Iterator[dict[str, Any]]:
    """Yield the nodes of a syntax tree, each before those within it."""
    pending = [tree]
    while pending:
        node = pending.pop()
        if isinstance(node, list):
            pending += reversed(node)
        elif isinstance(node, dict) and (with_subqueries or node is tree or not _is_query(node)):
            yield node
            pending += reversed(node.values())


def _is_query(node: dict[str, Any]) -> bool:
    return node.get("type") == "SELECT_NODE"


def _is_logs(node: dict[str, Any]) -> bool:
    return node.get("type") == "BASE_TABLE" and folded(node["table_name"]) == TABLE


def _is_method_call(node: dict[str, Any]) -> bool:
    return node.get("class") == "FUNCTION" and node.get("schema", "") not in ("", "main")


def _reads_unnamed_columns(nodes: list[dict[str, Any]], references: list[Reference]) -> bool:
    # The table's name stands for its whole row, as in `to_json(logs)` or `logs.*`.
    rows = {folded(table.get("alias") or TABLE) for table in filter(_is_logs, nodes)}
    names = [reference[-1] for reference in references]
    names += [node["relation_name"] for node in nodes if node.get("relation_name")]
    if not rows.isdisjoint(map(folded, names)):
        return True
    if any(node.get("function_name") in _FUNCTIONS_OF_SQL_TEXT for node in nodes):
        return True
    # A star over a subquery needs only the columns that the subquery names.
    queries = (list(nodes_of(query, with_subqueries=False)) for query in filter(_is_query, nodes))
    return any(any(map(_is_logs, own)) and any(map(_implies_columns, own)) for own in queries)


def _implies_columns(node: dict[str, Any]) -> bool:
    return (
        node.get("class") in ("STAR", "POSITIONAL_REFERENCE")
        or node.get("type") == "PIVOT"
        or node.get("ref_type") == "NATURAL"
        or (_is_logs(node) and bool(node.get("column_name_alias")))
    )
