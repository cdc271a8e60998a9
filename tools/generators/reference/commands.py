"""The page of commands, from their help."""

import textwrap
from collections.abc import Iterable, Iterator
from typing import Any

import typer

from millstream_server.cli.invocation.invocation import CONNECTION_SECTION, GENERAL_SECTION
from millstream_server.cli.main import PROGRAM, app
from tools.generators.reference.markdown import NOTE, table


def subcommands(command: Any) -> dict[str, Any]:
    """Return the subcommands of a command by name, without their aliases."""
    return {name: one for name, one in getattr(command, "commands", {}).items() if not one.hidden}


def paragraphs(command: Any) -> list[str]:
    """Return the description of a command. Each paragraph is one line, except for indented blocks.
    The first paragraph is the summary."""
    return [
        text.removeprefix("\b\n") if text.startswith("\b") else " ".join(text.split())
        for text in command.help.split("\n\n")
    ]


def usage(command: Any, path: str) -> str:
    """Return the synopsis of a command. ``path`` is the command as the user types it."""
    required_options = (
        f"{min(param.opts, key=len)} {param.metavar}"
        for param in command.params
        if _is_option(param) and param.required
    )
    arguments = (
        _term(param) if param.required else f"[{_term(param)}]"
        for param in command.params
        if not _is_option(param)
    )
    return " ".join([path, "[OPTIONS]", *required_options, *arguments])


def sections(command: Any) -> dict[str, list[tuple[str, str]]]:
    """Return the arguments and options of a command with their descriptions, by section title."""
    found: dict[str, list[tuple[str, str]]] = {"Arguments": [], "Options": []}
    for param in command.params:
        if not param.hidden:
            title = (param.rich_help_panel or "Options") if _is_option(param) else "Arguments"
            found.setdefault(title, []).append((_term(param), _description(param)))
    found[GENERAL_SECTION].append(("-h, --help", "Show the help of the command."))
    return {title: entries for title, entries in found.items() if entries}


def _is_option(param: Any) -> bool:
    return bool(param.param_type_name == "option")


def _term(param: Any) -> str:
    if _is_option(param):
        return f"{', '.join(sorted(param.opts, key=len))} {param.metavar or ''}".rstrip()
    return f"{param.metavar}{'...' if param.nargs == -1 else ''}"


def _description(param: Any) -> str:
    sentences = [param.help]
    if _is_option(param):
        if param.required:
            sentences.append("Required.")
        elif param.default:
            sentences.append(f"Default: `{param.default}`.")
        if param.multiple:
            sentences.append("Can be repeated.")
    return " ".join(sentences)


def leaf_commands(group: Any, path: str) -> Iterator[tuple[str, Any]]:
    """Yield each command that has no subcommands, with its full name."""
    for name, command in subcommands(group).items():
        if subcommands(command):
            yield from leaf_commands(command, f"{path} {name}")
        else:
            yield f"{path} {name}", command


def parameter_table(entries: Iterable[tuple[str, str]], title: str = "option") -> str:
    return table((title, "meaning"), ((f"`{term}`", text) for term, text in entries))


def command_section(path: str, command: Any) -> str:
    blocks = [f"## {path}\n", f"```text\n{usage(command, path)}\n```\n"]
    blocks += (
        f"```text\n{textwrap.dedent(text)}\n```\n" if text.startswith(" ") else f"{text}\n"
        for text in paragraphs(command)
    )
    listed = sections(command)
    own = (name for name in listed if name not in (CONNECTION_SECTION, GENERAL_SECTION))
    if entries := [entry for name in own for entry in listed[name]]:
        title = "argument or option" if "Arguments" in listed else "option"
        blocks.append(parameter_table(entries, title))
    return "\n".join(blocks)


def page() -> str:
    commands = dict(leaf_commands(typer.main.get_command(app), PROGRAM))
    index = (
        (
            f"[`{path.removeprefix(f'{PROGRAM} ')}`](#{path.replace(' ', '-')})",
            paragraphs(command)[0],
        )
        for path, command in commands.items()
    )
    *local, last_local = (
        f"`{path.removeprefix(f'{PROGRAM} ')}`"
        for path, command in commands.items()
        if CONNECTION_SECTION not in sections(command)
    )
    common = sections(commands[f"{PROGRAM} health"])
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
