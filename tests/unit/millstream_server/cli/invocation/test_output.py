"""Tables and documents."""

import io
import json
import pty
import termios
from typing import Any

import pytest
import yaml

from millstream_server.cli.invocation.output import Column, Output, Table
from millstream_server.cli.invocation.wrapping import wrapped_for

COLUMNS = (
    Column("name", "name"),
    Column("count", "count", right=True),
    Column("extra", "extra", wide=True),
)
ROWS = [{"name": "a", "count": 5, "extra": [1, 2]}, {"name": "longer", "count": None}]


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def output(**options: Any) -> Output:
    return Output(**{"stdout": io.StringIO(), "stderr": io.StringIO(), **options})


def on_stdout(made: Output) -> str:
    assert isinstance(made.stdout, io.StringIO)
    return made.stdout.getvalue()


def on_stderr(made: Output) -> str:
    assert isinstance(made.stderr, io.StringIO)
    return made.stderr.getvalue()


def test_a_pipe_gets_plain_aligned_columns():
    made = output()
    made.show(ROWS, Table(COLUMNS, ROWS))
    assert on_stdout(made) == "NAME    COUNT\na           5\nlonger      -\n"


def test_wide_shows_more_columns():
    made = output(form="wide")
    made.show(ROWS, Table(COLUMNS, ROWS))
    assert on_stdout(made).splitlines()[0].split() == ["NAME", "COUNT", "EXTRA"]
    assert on_stdout(made).splitlines()[1].split() == ["a", "5", "1,2"]


def test_a_terminal_gets_a_drawn_table_without_markup():
    made = output(stdout=Terminal(), color=False)
    made.show(ROWS, Table(COLUMNS, [{"name": "[red]x", "count": 1}], "Title"))
    assert "[red]x" in on_stdout(made)
    assert "Title" in on_stdout(made)
    assert "─" in on_stdout(made)
    assert "\x1b[31m" not in on_stdout(made)


def test_json_is_one_document():
    made = output(form="json")
    made.show(ROWS, Table(COLUMNS, ROWS))
    assert json.loads(on_stdout(made)) == ROWS


def test_jsonl_is_a_line_for_each_item():
    made = output(form="jsonl")
    made.show(ROWS)
    assert [json.loads(line) for line in on_stdout(made).splitlines()] == ROWS


def test_yaml_is_one_document():
    made = output(form="yaml")
    made.show({"rows": ROWS})
    assert yaml.safe_load(on_stdout(made)) == {"rows": ROWS}


def test_an_empty_table_says_so_on_stderr():
    made = output()
    made.show([], Table(COLUMNS, [], empty="No topics."))
    assert on_stdout(made) == ""
    assert on_stderr(made) == "No topics.\n"


def test_cells_are_one_line():
    made = output()
    made.show([], Table(COLUMNS, [{"name": "a\nb", "count": True}]))
    assert on_stdout(made).splitlines()[1] == "a b     yes"


def test_quiet_suppresses_notes():
    made = output(quiet=True)
    made.note("hello")
    assert on_stderr(made) == ""


@pytest.mark.parametrize(("verbosity", "expected"), [(0, ""), (1, "more\n")])
def test_details_are_printed_only_with_verbose(verbosity: int, expected: str):
    made = output(verbosity=verbosity)
    made.detail("more")
    assert on_stderr(made) == expected


def test_without_a_terminal_there_is_no_progress_bar():
    made = output()
    with made.progress("working", 10) as progress:
        progress.advance()
        progress.set(5)
    assert on_stderr(made) == ""


@pytest.mark.parametrize(
    "piece", ["p95(duration_ms).", "`alert list`", 'a="b c d e"', "2026-01-31 12:00", "x" * 40]
)
def test_a_note_wraps_only_on_a_terminal_and_keeps_words_commands_and_times_whole(piece):
    text = f"The rule's note has {piece}"
    assert wrapped_for(io.StringIO(), text) == text
    reading, writing = pty.openpty()
    termios.tcsetwinsize(writing, (24, 30))
    with open(reading), open(writing, "w") as terminal:
        assert wrapped_for(terminal, text) == f"The rule's note has\n{piece}"


def test_a_narrow_terminal_keeps_the_names_of_a_stacked_column_whole(monkeypatch):
    monkeypatch.setenv("COLUMNS", "50")
    names = ["team-payments-oncall", "team-checkout-email", "alertmanager"]
    columns = [Column("condition", "condition"), Column("notifies", "notifies", stacks=True)]
    terminal = Terminal()
    table = Table(columns, [{"condition": "count > 10 in 5m, " * 4, "notifies": names}])
    Output(stdout=terminal, color=False).show(None, table)
    assert all(name in terminal.getvalue() for name in names)
