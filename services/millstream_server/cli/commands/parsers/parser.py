"""The commands of ``millstream parser``."""

from dataclasses import replace
from typing import TYPE_CHECKING, Annotated

import typer

from millstream_server.cli.admin.display_names import user_labels
from millstream_server.cli.admin.documents import document
from millstream_server.cli.commands.logs.arguments import time_range_of
from millstream_server.cli.commands.parsers import options, reports
from millstream_server.cli.commands.parsers.affected_policies import warn_about_policies
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.invocation import DEFAULT_TIMEOUT_S, Invocation
from millstream_server.cli.invocation.names import complete_parser, complete_topic
from millstream_server.cli.invocation.wall_clock import now_ms

if TYPE_CHECKING:
    from millstream import Parser

# Above the broker's own time limits for a test, whose messages are more helpful.
_TEST_TIMEOUT_S = 60


def create(
    invocation: Invocation,
    name: options.Name,
    where: options.Where = None,
    topics: options.Topics = None,
    pattern: options.Pattern = None,
    regex: options.Regex = None,
    nginx: options.Nginx = None,
    python: options.Python = None,
    logback: options.Logback = None,
    time_layout: options.TimeLayout = None,
    time_zone: options.TimeZone = None,
    levels: options.Levels = None,
    replaces: Annotated[
        bool, typer.Option("--replace", help="Replace the parser if it exists.")
    ] = False,
) -> None:
    """Create a parser, and show its fields on the newest lines.

    The parser applies to old and new lines, for all users. It needs the permission ALTER on its
    topics. For example:

        millstream parser create pay --where app=pay --pattern '<level>|<order>'
        millstream parser create edge --topics edge --nginx '$status "$request"'
    """
    from millstream import Parser, ResourceAlreadyExistsError

    formats = options.format_of(pattern, regex, nginx, python, logback)
    settings = options.settings_of(where, topics, time_layout, time_zone, levels)
    if not formats:
        raise UsageError(options.NO_FORMAT)
    parser = Parser(name, **formats, **settings)
    action = "created"
    _confirm_policy_effects(invocation, parser)
    with invocation.admin() as admin:
        try:
            if replaces:
                action = admin.apply_parsers([parser], validate_only=invocation.dry_run)[name]
            else:
                admin.create_parser(parser, validate_only=invocation.dry_run)
        except ResourceAlreadyExistsError:
            invocation.output.note("To change a parser, use `millstream parser alter`.")
            raise
    _show_change(invocation, parser, action)


def alter(
    invocation: Invocation,
    name: options.Name,
    where: options.Where = None,
    topics: options.Topics = None,
    pattern: options.Pattern = None,
    regex: options.Regex = None,
    nginx: options.Nginx = None,
    python: options.Python = None,
    logback: options.Logback = None,
    time_layout: options.TimeLayout = None,
    time_zone: options.TimeZone = None,
    levels: options.Levels = None,
) -> None:
    """Change a parser, and show its fields on the newest lines.

    Each option replaces its previous value, and an empty value removes it. For example:

        millstream parser alter billing --level E=error,W=warn --timezone ''
    """
    from millstream_server.cli.commands.parsers.affected_rules import fields_of, warn_about_rules

    formats = options.format_of(pattern, regex, nginx, python, logback)
    settings = options.settings_of(where, topics, time_layout, time_zone, levels)
    if not formats and not settings:
        raise UsageError("nothing to change: pass an option such as --pattern or --where")
    with invocation.admin() as admin:
        stored = admin.describe_parser(name)
        parser = replace(stored.parser, **formats, **settings)
        _confirm_policy_effects(invocation, parser)
        action = admin.apply_parsers(
            [parser], validate_only=invocation.dry_run, revisions={name: stored.revision}
        )[name]
        if formats:
            warn_about_rules(invocation.output, admin, stored, fields_of(parser))
    _show_change(invocation, parser, action)


def try_parser(
    invocation: Invocation,
    name: Annotated[
        str | None,
        typer.Argument(
            metavar="NAME", help="The name of the parser.", autocompletion=complete_parser
        ),
    ] = None,
    where: options.Where = None,
    topics: options.Topics = None,
    pattern: options.Pattern = None,
    regex: options.Regex = None,
    nginx: options.Nginx = None,
    python: options.Python = None,
    logback: options.Logback = None,
    time_layout: options.TimeLayout = None,
    time_zone: options.TimeZone = None,
    levels: options.Levels = None,
    since: Annotated[
        str, typer.Option("--since", metavar="TIME", help="Test lines from this time on.")
    ] = "",
    until: Annotated[
        str, typer.Option("--until", metavar="TIME", help="Test only lines before this time.")
    ] = "",
    file: Annotated[
        str,
        typer.Option(
            "--file",
            metavar="FILE",
            help="Test the first lines of a file, or `-` for stdin. The condition is ignored.",
        ),
    ] = "",
) -> None:
    """Show a parser's fields on sample lines, and the share that matches.

    The command tries the newest 1,000 lines that meet the condition, and fails if none matches.
    Options override a stored parser, or define a draft. Nothing is stored. For example:

        millstream parser test billing --since 1h
        millstream parser test --pattern '<level>|<message>' --file billing.log
    """
    from millstream import Parser
    from millstream_server.cli.commands.parsers import sample_file

    formats = options.format_of(pattern, regex, nginx, python, logback)
    settings = options.settings_of(where, topics, time_layout, time_zone, levels)
    if not name and not formats:
        raise UsageError(f"name a parser, or {options.NO_FORMAT}")
    if file and (since or until):
        raise UsageError("--since and --until select stored lines, and cannot be used with --file")
    since_ms, until_ms = time_range_of(since, until, now_ms())
    start, _ = sample_file.start_of(file) if file else (None, False)
    parser = Parser(name or "")
    with invocation.admin() as admin:
        is_stored = any(info.name == name for info in admin.list_parsers())
        if is_stored or not formats:
            parser = admin.describe_parser(parser.name).parser
    parser = replace(parser, **formats, **settings)
    lines = None if start is None else sample_file.entries_in(start, parser)
    with _with_test_timeout(invocation).admin() as admin:
        trial = admin.test_parser(parser, since=since_ms, until=until_ms, lines=lines)
    invocation.output.show(document(trial))
    reports.print_trial(invocation.output, trial)
    if not trial.matched_lines:
        raise CommandError(reports.failure_of(trial, "" if file else parser.where))


def list_parsers(
    invocation: Invocation,
    topic: Annotated[
        str,
        typer.Option(
            "--topic",
            metavar="TOPIC",
            help="List only the parsers that apply to this topic.",
            autocompletion=complete_topic,
        ),
    ] = "",
) -> None:
    """List the parsers, in the order in which they are tried."""
    with invocation.admin() as admin:
        infos = admin.list_parsers(topic=topic)
        label = user_labels(invocation.output, admin)
        labelled = [replace(info, updated_by=label(info.updated_by)) for info in infos]
        reports.show_parsers(invocation.output, labelled)


def describe(invocation: Invocation, name: options.Name) -> None:
    """Show a parser's definition and its fields."""
    with invocation.admin() as admin:
        info = admin.describe_parser(name)
        label = user_labels(invocation.output, admin)
        reports.show_parser(invocation.output, replace(info, updated_by=label(info.updated_by)))


def delete(invocation: Invocation, name: options.Name) -> None:
    """Delete a parser.

    Its lines remain, but searches and alert rules no longer find its fields.
    """
    from millstream_server.cli.commands.parsers.affected_rules import warn_about_rules

    with invocation.admin() as admin:
        stored = admin.describe_parser(name)
        warn_about_rules(invocation.output, admin, stored)
        with _with_test_timeout(invocation).admin() as patient:
            warn_about_policies(invocation.output, patient.preview_parser_deletion(name))
        if invocation.dry_run:
            invocation.output.note(f"would delete parser {name}")
            return
        invocation.confirm(f"Delete the parser {name}?")
        admin.delete_parser(name, revision=stored.revision)
    invocation.output.note(f"parser {name} deleted")
    invocation.output.show({"name": name})


def _confirm_policy_effects(invocation: Invocation, parser: "Parser") -> None:
    """If a definition can change what policies match, show that, and ask whether to continue."""
    with _with_test_timeout(invocation).admin() as admin:
        effects = admin.preview_parsers([parser])
    warn_about_policies(invocation.output, effects)
    if effects and not invocation.dry_run:
        invocation.confirm(f"Store the parser {parser.name}?")


def _show_change(invocation: Invocation, parser: "Parser", action: str) -> None:
    """Report a change with sample lines. The change has succeeded even if they cannot be read."""
    from millstream import MillstreamError

    output = invocation.output
    reports.note_changes(invocation, {parser.name: action})
    trial = None
    try:
        with _with_test_timeout(invocation).admin() as admin:
            trial = admin.test_parser(parser)
    except MillstreamError as error:
        output.note(f"no sample lines: {error.message}")
    output.show({"name": parser.name, "action": action, "trial": document(trial)})
    if trial is not None:
        reports.print_trial(output, trial)


def _with_test_timeout(invocation: Invocation) -> Invocation:
    if invocation.timeout_s != DEFAULT_TIMEOUT_S:
        return invocation
    return replace(invocation, properties=invocation.settings, timeout_s=_TEST_TIMEOUT_S)
