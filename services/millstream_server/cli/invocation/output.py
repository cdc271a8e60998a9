"""Writes results: tables to a terminal, plain columns to a pipe, JSON or YAML on request.

Data goes to stdout and everything else to stderr, so that a pipe gets only data. Commands print
through ``Output``, which escapes control characters, because any text may quote a client or a node.
"""

import json
import os
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, BinaryIO, Literal, TextIO

from millstream_server.runtime.text.control_characters import (
    visible,
    visible_json,
    visible_lines,
)

Form = Literal["table", "wide", "json", "yaml", "jsonl"]
FORMS: tuple[Form, ...] = ("table", "wide", "json", "yaml", "jsonl")

_EMPTY_CELL = "-"


@dataclass(frozen=True)
class Column:
    """A column of a table: its title, and the key of its values in the rows."""

    title: str
    key: str
    # Only shown with `--format wide`.
    wide: bool = False
    right: bool = False
    # If false, a narrow terminal wraps only the other columns.
    wraps: bool = True
    # The values are names with commas between them. A terminal shows each name on its own line.
    stacks: bool = False
    # Left out if a terminal is too narrow for the table, except with `--format wide`.
    minor: bool = False


@dataclass(frozen=True)
class Table:
    """A table for human readers. Each row maps column keys to values."""

    columns: Sequence[Column]
    rows: Sequence[Mapping[str, Any]]
    title: str = ""
    # Shown instead of an empty table, on stderr.
    empty: str = ""
    # Lines below the table.
    footer: Sequence[str] = ()


@dataclass
class Output:
    """The output of a command: its streams, format and verbosity."""

    form: Form = "table"
    color: bool = True
    quiet: bool = False
    verbosity: int = 0
    stdout: TextIO = field(default_factory=lambda: sys.stdout)
    stderr: TextIO = field(default_factory=lambda: sys.stderr)

    @property
    def prints_tables(self) -> bool:
        """True if results are printed as tables."""
        return self.form in ("table", "wide")

    @property
    def bytes(self) -> BinaryIO:
        """The binary stream of stdout."""
        return self.stdout.buffer

    def discard(self) -> None:
        """Drop the bytes that could not be written, so that the flush at exit does not fail too."""
        with open(os.devnull, "wb") as null:
            os.dup2(null.fileno(), self.stdout.fileno())

    def show(self, document: Any, *tables: Table) -> None:
        """Write a result, either as the tables or as the document, depending on the format. With
        ``jsonl``, each item of a list is written on its own line."""
        if self.prints_tables:
            for index, table in enumerate(tables):
                if index and self.stdout.isatty():
                    self.line("")
                self._table(table)
        elif self.form == "json":
            self._document(json.dumps(document, indent=2, ensure_ascii=False))
        elif self.form == "jsonl":
            for item in document if isinstance(document, list) else [document]:
                self.json_line(item)
        else:
            self._yaml(document)
        self.stdout.flush()

    def show_secret(self, name: str, secret: str, document: Mapping[str, Any]) -> None:
        """Write a new secret alone, so that a shell can capture it. A document includes the secret
        under ``name``."""
        if self.prints_tables:
            if self.stdout.isatty():
                self.note(f"store this {name} now, because it cannot be shown again:")
            self.line(secret)
        self.show({**document, name: secret})

    def json_line(self, item: Any) -> None:
        """Write one item as a line of JSON."""
        self._document(json.dumps(item, ensure_ascii=False))

    def line(self, text: str) -> None:
        """Print text on stdout."""
        print(visible_lines(text), file=self.stdout)

    def warn(self, text: str) -> None:
        """Print text on stderr, even if ``-q`` is set."""
        print(visible_lines(text), file=self.stderr, flush=True)

    def note(self, text: str) -> None:
        """Print a line on stderr, unless ``-q`` is set."""
        if not self.quiet:
            self.warn(text)

    def detail(self, text: str) -> None:
        """Print a line on stderr if ``-v`` is set."""
        if self.verbosity:
            self.warn(text)

    @contextmanager
    def progress(self, label: str, total: int | None, unit: str = "") -> Iterator["ProgressBar"]:
        """Show a progress bar on stderr, if stderr is a terminal and ``-q`` is not set."""
        if self.quiet or not self.stderr.isatty():
            yield ProgressBar(None, None)
            return
        from rich.console import Console
        from rich.progress import BarColumn, MofNCompleteColumn, TextColumn, TimeRemainingColumn
        from rich.progress import Progress as Bar

        console = Console(file=self.stderr, no_color=not self.color)
        columns = (
            TextColumn("{task.description}", markup=False),
            BarColumn(),
            MofNCompleteColumn(),
            TextColumn(unit),
            TimeRemainingColumn(),
        )
        with Bar(*columns, console=console, transient=True) as bar:
            yield ProgressBar(bar, bar.add_task(visible(label), total=total))

    def _table(self, table: Table) -> None:
        columns = [column for column in table.columns if self.form == "wide" or not column.wide]
        if not table.rows and table.empty:
            self.note(table.empty)
            return
        if self.stdout.isatty():
            self._rich_table(table, columns)
        else:
            if table.title:
                self.line(visible(table.title))
            for line in plain_columns(columns, _cells(table, columns)):
                self.line(line)
        for line in table.footer:
            self.line(visible(line))

    def _rich_table(self, table: Table, columns: Sequence[Column]) -> None:
        from rich import box
        from rich.console import Console
        from rich.table import Table as RichTable
        from rich.text import Text

        console = Console(file=self.stdout, no_color=not self.color, highlight=False)
        if self.form != "wide":
            columns = _fitting(table, columns, console.width)
        # `Text`, so that rich does not interpret brackets as markup.
        title = Text(visible(table.title), "table.title")
        drawn = RichTable(title=title, title_justify="left", box=box.SIMPLE_HEAD, pad_edge=False)
        for column in columns:
            drawn.add_column(
                column.title,
                justify="right" if column.right else "left",
                overflow="fold",
                no_wrap=column.stacks or not column.wraps,
            )
        for row in _cells(table, columns):
            texts = (
                cell.replace(",", ",\n") if column.stacks else cell
                for cell, column in zip(row, columns, strict=True)
            )
            drawn.add_row(*map(Text, texts))
        console.print(drawn)

    def _yaml(self, document: Any) -> None:
        from millstream_server.cli.invocation.yaml_output import yaml_text

        self._document(yaml_text(document).removesuffix("\n"))

    def _document(self, text: str) -> None:
        print(visible_json(text), file=self.stdout)


class ProgressBar:
    """Updates a progress bar. If no bar is shown, its methods do nothing."""

    def __init__(self, bar: Any, task: Any) -> None:
        self._bar = bar
        self._task = task

    @property
    def is_shown(self) -> bool:
        """True if there is a bar."""
        return self._bar is not None

    def advance(self, count: int = 1) -> None:
        """Add ``count`` to the completed amount."""
        if self._bar is not None:
            self._bar.advance(self._task, count)

    def set(self, count: int) -> None:
        """Set the completed amount."""
        if self._bar is not None:
            self._bar.update(self._task, completed=count)


def plain_columns(columns: Sequence[Column], cells: Sequence[Sequence[str]]) -> list[str]:
    """Return the lines of a plain table: aligned columns under upper-case titles. A pipe may get
    a row for every partition, and rich takes 550 ms for 1,000 rows of five columns, not 2."""
    lines = [[column.title.upper() for column in columns], *cells]
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    out = []
    for line in lines:
        padded = (
            cell.rjust(width) if column.right else cell.ljust(width)
            for cell, width, column in zip(line, widths, columns, strict=True)
        )
        out.append("  ".join(padded).rstrip())
    return out


def _fitting(table: Table, columns: Sequence[Column], width: int) -> Sequence[Column]:
    """Leave out minor columns, from left to right, until a terminal need not wrap the table."""
    for minor in [column for column in columns if column.minor]:
        lines = plain_columns(columns, _cells(table, columns))
        # A drawn table has one more space between its columns, and one at each edge.
        if max(map(len, lines)) + len(columns) + 1 > width:
            columns = [column for column in columns if column is not minor]
    return columns


def _cells(table: Table, columns: Sequence[Column]) -> list[list[str]]:
    return [[visible(_cell(row.get(column.key))) for column in columns] for row in table.rows]


def _cell(value: Any) -> str:
    if value is None or value == "" or value == []:
        return _EMPTY_CELL
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, (list, tuple)):
        return ",".join(str(item) for item in value)
    if isinstance(value, Mapping):
        return ",".join(f"{key}={item}" for key, item in value.items())
    return " ".join(str(value).split()) if isinstance(value, str) else str(value)
