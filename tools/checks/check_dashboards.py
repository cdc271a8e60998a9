"""Checks that the Grafana dashboards are up to date, that their panels fill the grid, that their
links lead to dashboards, and that every query parses and uses metrics that exist."""

import json
import re
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from itertools import product
from pathlib import Path
from typing import Any

import promql_parser

ROOT = Path(__file__).resolve().parents[2]
GRAFANA = ROOT / "deploy" / "grafana"
VARIABLES = {"$__rate_interval": "5m", "$__interval": "1m", "$__range": "1h"}
SUFFIXES = ("_bucket", "_sum", "_count", "_total", "_created", "_info")
METRIC = re.compile(r"\b(?:millstream|grpc_server)_[a-z0-9_]+")
GRID_WIDTH = 24

Board = dict[str, Any]


def known_metrics() -> tuple[set[str], set[str]]:
    """Return the string literals in the server's source that could be metric names or prefixes.

    A test against real processes checks the names that are really served. This heuristic finds
    drift earlier.
    """
    literals: set[str] = set()
    prefixes: set[str] = set()
    for path in (ROOT / "services" / "millstream_server").rglob("*.py"):
        text = path.read_text()
        literals.update(re.findall(r'"([a-z][a-z0-9_]+)"', text))
        prefixes.update(re.findall(r'f"(millstream_[a-z0-9_]*)\{', text))
        prefixes.update(re.findall(r'"(millstream_[a-z0-9_]*_)"', text))
    return literals, prefixes


def exists(metric: str, known: tuple[set[str], set[str]]) -> bool:
    literals, prefixes = known
    bases = {metric, *(metric.removesuffix(suffix) for suffix in SUFFIXES)}
    completions = {
        base.removeprefix(prefix) for base in bases for prefix in prefixes if base != prefix
    }
    return not literals.isdisjoint(bases | completions)


def variables(board: Board) -> set[str]:
    return {variable["name"] for variable in board["templating"]["list"]}


def query_problems(board: Board, known: tuple[set[str], set[str]]) -> Iterator[str]:
    for panel in board["panels"]:
        if panel["type"] == "logs":  # a test runs its LogQL against a node
            continue
        for target in panel.get("targets", ()):
            filled = target["expr"]
            for variable, value in VARIABLES.items():
                filled = filled.replace(variable, value)
            for variable in set(re.findall(r"\$([a-z_]+)", filled)) - variables(board):
                yield f"{panel['title']}: no such variable: {variable}"
            try:
                promql_parser.parse(filled)
            except ValueError as error:
                yield f"{panel['title']}: {error}"
            for metric in METRIC.findall(re.sub(r"\{[^}]*\}", "", filled)):
                if not exists(metric, known):
                    yield f"{panel['title']}: no such metric: {metric}"


def panel_problems(board: Board) -> Iterator[str]:
    """Find panels without a description, and places that are not covered by exactly one panel."""
    covered: Counter[tuple[int, int]] = Counter()
    for panel in board["panels"]:
        if panel["type"] != "row" and not panel.get("description"):
            yield f"{panel['title']}: no description"
        x, y, width, height = (panel["gridPos"][key] for key in "xywh")
        if x + width > GRID_WIDTH:
            yield f"{panel['title']}: extends beyond the right edge"
        covered.update(product(range(y, y + height), range(x, x + width)))
    for y, x in product(range(max(covered)[0] + 1), range(GRID_WIDTH)):
        if covered[y, x] != 1:
            yield f"{'panels overlap' if covered[y, x] else 'a hole'} at x={x}, y={y}"
            return


def link_problems(board: Board, by_uid: dict[str, Board]) -> Iterator[str]:
    for uid, parameters in set(re.findall(r'"/d/([\w-]+)([^"]*)"', json.dumps(board))):
        if uid not in by_uid:
            yield f"a link leads to the unknown dashboard {uid}"
            continue
        for variable in set(re.findall(r"var-(\w+)", parameters)) - variables(by_uid[uid]):
            yield f"a link sets the variable {variable}, which {uid} does not have"


def problems() -> Iterator[str]:
    known = known_metrics()
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run([sys.executable, GRAFANA / "generate.py", folder], check=True)
        fresh = {path.name: path.read_text() for path in Path(folder).iterdir()}
    committed = {path.name: path.read_text() for path in GRAFANA.glob("*.json")}
    if fresh != committed:
        yield "generated dashboards are stale: run 'make generate NAME=dashboards'"
    by_uid = {board["uid"]: board for board in map(json.loads, fresh.values())}
    for uid, board in by_uid.items():
        for problem in (
            *query_problems(board, known),
            *panel_problems(board),
            *link_problems(board, by_uid),
        ):
            yield f"{uid}: {problem}"


def main() -> int:
    found = list(problems())
    for problem in found:
        print(f"dashboards: {problem}", file=sys.stderr)
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
