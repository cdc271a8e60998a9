"""``millstream policy test``."""

from dataclasses import replace
from typing import Annotated

import typer

from millstream.shared.wording import counted
from millstream_server.cli.admin.documents import document
from millstream_server.cli.commands.logs.arguments import time_range_of
from millstream_server.cli.commands.policies import options, reports
from millstream_server.cli.commands.policies.stored_values import note_erase_command
from millstream_server.cli.commands.policies.time_limits import TEST_S, limit_s
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_policy, complete_topic
from millstream_server.cli.invocation.wall_clock import now_ms
from millstream_server.cli.invocation.wrapping import terminal_width
from millstream_server.runtime.text.topic_patterns import LOG_TOPICS

# The most that a broker accepts.
_FILE_LINES_MAX = 1000


def try_policy(
    invocation: Invocation,
    name: Annotated[
        str | None,
        typer.Argument(
            metavar="NAME",
            help="The name of a stored policy, or of a draft.",
            autocompletion=complete_policy,
        ),
    ] = None,
    topics: Annotated[
        str | None,
        typer.Argument(
            metavar="TOPICS",
            help="`@logs`, or topic names and patterns, separated by commas.",
            autocompletion=complete_topic,
        ),
    ] = None,
    where: options.Where = None,
    mask: options.Mask = None,
    fields: options.Fields = None,
    regexes: options.Regexes = None,
    hashes: options.Hash = None,
    pass_binary: options.PassBinary = None,
    drop: options.Drop = False,
    sample: options.Sample = None,
    since: Annotated[
        str, typer.Option("--since", metavar="TIME", help="Test lines from this time on.")
    ] = "",
    until: Annotated[
        str, typer.Option("--until", metavar="TIME", help="Test only lines before this time.")
    ] = "",
    file: Annotated[
        str,
        typer.Option(
            "--file", metavar="FILE", help="Test the first 1,000 lines of a file, or `-` for stdin."
        ),
    ] = "",
) -> None:
    """Count the stored lines that a policy would affect, and show examples.

    Options override a stored policy, or define a draft, which applies to `@logs` by default.
    Nothing is changed. The examples show the original values, and their hashes differ from those
    of a stored policy. For example:

        millstream policy test secrets --since 1d
        millstream policy test debug 'logs.*' --where level=debug --drop
        millstream policy test --mask email,jwt --file app.log
    """
    from millstream import Policy

    selection = options.selection_of(topics, where)
    action = options.action_of(mask, fields, regexes, hashes, pass_binary, drop, sample)
    if not name and not action:
        raise UsageError(f"name a policy, or {options.NO_ACTION}")
    if file and (since or until):
        raise UsageError("--since and --until select stored lines, and cannot be used with --file")
    since_ms, until_ms = time_range_of(since, until, now_ms())
    lines, has_more = _lines_in(file) if file else (None, False)
    policy = Policy(name or "", LOG_TOPICS)
    with invocation.admin() as admin:
        is_stored = any(info.name == name for info in admin.list_policies())
        if is_stored or not action:
            policy = admin.describe_policy(policy.name).policy
        policy = replace(policy, **selection, **action)
        options.check_has_action(policy)
        trial = admin.test_policy(
            policy, since=since_ms, until=until_ms, lines=lines, timeout=limit_s(invocation, TEST_S)
        )
    output = invocation.output
    output.show(document(trial))
    if output.prints_tables:
        width = terminal_width(output.stdout)
        for example in trial.examples:
            output.line("\n".join(reports.example_lines(example, width, shows_secrets=True)))
        if trial.examples:
            output.line("")
        source = "from the file" if file else f"in {', '.join(policy.topics)}"
        output.line(reports.effect_of(policy, trial, source))
        output.stdout.flush()
        if has_more:
            tested = counted(trial.tested_lines, "line")
            output.note(f"The file is longer: the test is limited to its first {tested}.")
        reports.warn(output, (f"The policy {risk}." for risk in trial.risks))
        reports.note_example_hashes(output, policy, trial)
        if is_stored and not file:
            output.note("`millstream policy list` counts the lines that it has already affected.")
        if policy.masks and trial.affected_lines and not file:
            times = [*(["--since", since] if since else []), *(["--until", until] if until else [])]
            with invocation.admin() as admin:
                note_erase_command(invocation, admin, policy, trial.query, trial, times)
    reports.warn(output, trial.warnings)
    if not trial.is_complete:
        raise CommandError("the counts are incomplete, because some partitions could not be read")


def _lines_in(path: str) -> tuple[list[str], bool]:
    """Return the first entries of a file, joined as ``ship`` would, and whether more follow."""
    from millstream_server.cli.commands.parsers.sample_file import start_of
    from millstream_server.logs.entries.reader import EntryReader

    reader = EntryReader()
    start, has_more = start_of(path)
    entries = reader.feed(start, now_ms()) + reader.finish(now_ms())
    lines = [entry.value.decode() for entry in entries[:_FILE_LINES_MAX]]
    return lines, has_more or len(entries) > len(lines)
