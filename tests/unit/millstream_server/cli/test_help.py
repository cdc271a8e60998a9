"""The help of every command: readable placeholders, and valid examples."""

import re
import shlex
import tomllib

import pytest
import typer

from millstream_server.cli.main import app, main
from tests.cluster.manual import ROOT as REPOSITORY

ROOT = typer.main.get_command(app)


def subcommands(command):
    return {name: one for name, one in getattr(command, "commands", {}).items() if not one.hidden}


def walk(command, path=()):
    yield " ".join(path), command
    for name, subcommand in subcommands(command).items():
        yield from walk(subcommand, (*path, name))


COMMANDS = dict(walk(ROOT))


@pytest.fixture
def help_of(capsys, monkeypatch):
    def help_of(path, columns=80):
        monkeypatch.setenv("COLUMNS", str(columns))
        assert main([*path.split(), "--help"]) == 0
        return capsys.readouterr().out

    return help_of


@pytest.mark.slow
@pytest.mark.parametrize("columns", [80, 120])
def test_help_fits_the_terminal_and_shows_no_python_types(help_of, columns):
    for path in COMMANDS:
        text = help_of(path, columns)
        assert text.startswith(f"Usage: millstream {path}")
        prose = [line for line in text.splitlines() if not line.startswith("      ")]
        assert max(map(len, prose)) <= columns, path
        assert not re.search(r"<(str|int|bool|list)|[\x1b\x08]|\bNone\b|default: 0\b", text), path


def test_every_parameter_has_a_description_and_a_placeholder_for_its_value():
    for path, command in COMMANDS.items():
        for parameter in command.params:
            assert parameter.help.endswith("."), (path, parameter.name)
            is_flag = getattr(parameter, "is_flag", False) or getattr(parameter, "count", False)
            assert bool(parameter.metavar) != is_flag, (path, parameter.name)


def test_the_help_marks_required_and_repeatable_options(help_of):
    assert re.search(r"-n, .*?\[.*?required\]", " ".join(help_of("topic add-partitions").split()))
    assert "`retention.ms=30d`. [repeatable]" in " ".join(help_of("topic create").split())


def test_examples_keep_their_lines_in_a_narrow_terminal(help_of):
    example = "millstream search @logs level=error --count-by service --every 1h"
    assert f"\n      {example}\n" in help_of("search", 50)


@pytest.mark.parametrize(
    ("path", "listed"),
    [
        ("topic list", []),
        ("consume", ["--dry-run"]),
        ("health", []),
        ("topic add-partitions", ["--dry-run"]),
        ("topic create", ["--dry-run", "--yes"]),
        ("topic delete", ["--dry-run", "--yes"]),
    ],
)
def test_dry_run_and_yes_are_accepted_but_listed_only_where_they_apply(help_of, path, listed):
    text = help_of(f"{path} --dry-run --yes")
    assert [option for option in ("--dry-run", "--yes") if option in text] == listed


def test_each_option_has_one_long_name():
    for path, command in COMMANDS.items():
        for parameter in command.params:
            assert sum(name.startswith("--") for name in parameter.opts) <= 1, path


def test_the_help_begins_with_the_everyday_commands_and_lists_each_command_once(help_of):
    commands, options = help_of("").split("\nEveryday commands:\n")[1].split("\nOptions:\n")
    assert re.findall(r"(?m)^  (\w+)", commands) == [*subcommands(ROOT)]
    assert len(re.findall(r"(?m)^  \w", commands.split("\n\n")[0])) <= 10
    assert re.findall(r"--[\w-]+", options) == ["--version", "--help"]


def test_the_help_and_the_package_describe_millstream_as_the_readme_does():
    summary = ROOT.help.partition("\n\n")[0]
    assert summary in (REPOSITORY / "README.md").read_text()
    project = tomllib.loads((REPOSITORY / "pyproject.toml").read_text())["project"]
    assert summary == f"Millstream is a{project['description'].removeprefix('A')}"


def test_logs_leads_to_searching(help_of):
    assert "millstream search @logs" in help_of("logs")


def test_each_health_command_refers_to_the_other(help_of):
    assert "`millstream cluster health`" in " ".join(help_of("health").split())
    assert "`millstream health`" in " ".join(help_of("cluster health").split())


def test_a_group_without_a_command_prints_its_help(help_of, capsys):
    assert main(["topic"]) == 2
    assert capsys.readouterr().out == help_of("topic")


def test_the_examples_in_the_help_are_valid_commands():
    examples = [
        (path, line.strip())
        for path, command in COMMANDS.items()
        for line in command.help.splitlines()
        if line.startswith("    millstream ")
    ]
    assert examples
    for path, line in examples:
        typed = "backup" if path == "backup create" else path  # the default subcommand
        arguments = shlex.split(line.removeprefix(f"millstream {typed} "))
        COMMANDS[path].make_context(path, arguments)


@pytest.mark.parametrize(
    ("typed", "offered"),
    [("top", ["topic"]), ("topic de", ["describe", "delete", "describe-config"]), ("logs d", [])],
)
def test_the_shell_completes_commands_but_not_aliases(typed, offered, capsys, monkeypatch):
    monkeypatch.setenv("_MILLSTREAM_COMPLETE", "complete_bash")
    monkeypatch.setenv("COMP_WORDS", f"millstream {typed}")
    monkeypatch.setenv("COMP_CWORD", str(len(typed.split())))
    with pytest.raises(SystemExit):
        main([])
    assert capsys.readouterr().out.split() == offered


def test_no_option_repeats_the_generated_note_that_it_can_be_repeated():
    for path, command in COMMANDS.items():
        for parameter in command.params:
            assert "Can be repeated" not in (getattr(parameter, "help", "") or ""), path
