"""The page of commands, from their help."""

import textwrap
from collections.abc import Iterable, Iterator
from typing import Any

import typer

from millstream_server.cli import help as command_help
from millstream_server.cli.invocation.invocation import CONNECTION_SECTION, GENERAL_SECTION
from millstream_server.cli.main import PROGRAM, app
from tools.generators.reference.markdown import NOTE, table


def leaf_commands(group: Any, path: str) -> Iterator[tuple[str, Any]]:
    """Yield each command that has no subcommands, with its full name."""
    for name, command in command_help.subcommands(group).items():
        if command_help.subcommands(command):
            yield from leaf_commands(command, f"{path} {name}")
        else:
            yield f"{path} {name}", command


def parameter_table(entries: Iterable[command_help.HelpEntry], title: str = "option") -> str:
    return table((title, "meaning"), ((f"`{term}`", text) for term, text in entries))


def command_section(path: str, command: Any) -> str:
    blocks = [f"## {path}\n", f"```text\n{command_help.usage(command, path)}\n```\n"]
    blocks += (
        f"```text\n{textwrap.dedent(text)}\n```\n" if text.startswith(" ") else f"{text}\n"
        for text in command_help.paragraphs(command)
    )
    sections = command_help.sections(command)
    own = (name for name in sections if name not in (CONNECTION_SECTION, GENERAL_SECTION))
    if entries := [entry for name in own for entry in sections[name]]:
        title = "argument or option" if "Arguments" in sections else "option"
        blocks.append(parameter_table(entries, title))
    return "\n".join(blocks)


def page() -> str:
    commands = dict(leaf_commands(typer.main.get_command(app), PROGRAM))
    index = (
        (
            f"[`{path.removeprefix(f'{PROGRAM} ')}`](#{path.replace(' ', '-')})",
            command_help.paragraphs(command)[0],
        )
        for path, command in commands.items()
    )
    *local, last_local = (
        f"`{path.removeprefix(f'{PROGRAM} ')}`"
        for path, command in commands.items()
        if CONNECTION_SECTION not in command_help.sections(command)
    )
    common = command_help.sections(commands[f"{PROGRAM} health"])
    return f"""\
# Commands

{NOTE}

This page lists every command with the text of its `--help`. For an introduction and the exit codes, see
[The command line](../programs/command-line.md).

{table(("command", "purpose"), index)}
## Common options

Every command accepts these options:

{parameter_table(common[GENERAL_SECTION])}
Every command except {", ".join(local)} and {last_local} connects to a cluster, and also accepts these options:

{parameter_table(common[CONNECTION_SECTION])}
{chr(10).join(command_section(path, command) for path, command in commands.items())}"""
