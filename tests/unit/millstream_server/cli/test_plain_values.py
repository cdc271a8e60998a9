"""Commands receive the same values with and without typer's conversion."""

import subprocess
import sys

import pytest

from millstream_server.cli.command_tree import LazyGroup
from millstream_server.cli.invocation.plain_values import PlainValues


def commands(group):
    for command in group.commands.values():
        yield from commands(command) if isinstance(command, LazyGroup) else [command]


def outcome(command, words):
    try:
        return repr(command.make_context("command", list(words)).params)
    except Exception as error:  # noqa: BLE001 - typer's parser errors have no public base class
        return error.format_message()


@pytest.mark.parametrize(
    "words",
    [
        (),
        ("a",),
        ("", "ü\udcff"),
        ("a", "-X", "k=v", "-X", "", "-v"),
        ("a", "-n", "0"),
        ("a", "-n", "-1"),
    ],
)
def test_every_command_gets_the_values_and_errors_that_typer_returns(words, monkeypatch):
    found = [outcome(command, words) for command in commands(LazyGroup())]
    monkeypatch.delattr(PlainValues, "get_params")
    assert found == [outcome(command, words) for command in commands(LazyGroup())]


def test_parsing_strings_does_not_import_pydantic():
    program = (
        "import sys; from millstream_server.cli.main import main;"
        "code = main(['consume', 'logs', '-e', '-b', 'host:1', '-o', 'nowhere']);"
        "print(code, 'pydantic' in sys.modules)"
    )
    ran = subprocess.run([sys.executable, "-c", program], capture_output=True, check=True)
    assert ran.stdout == b"2 False\n"
