"""``millstream trace``: shows one request as a waterfall."""

from typing import Annotated

import typer

from millstream_server.cli.commands.logs.arguments import (
    Since,
    Until,
    format_of,
    time_range_of,
    topics_of,
)
from millstream_server.cli.commands.logs.screen import Screen
from millstream_server.cli.invocation.failures import EXIT_ERROR, EXIT_NO_HITS, Finished
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_topic
from millstream_server.cli.invocation.wall_clock import now_ms
from millstream_server.runtime.text.topic_patterns import LOG_TOPICS

_FORMATS = ("text", "jsonl")


def trace(
    invocation: Invocation,
    id_: Annotated[
        str,
        typer.Argument(
            metavar="ID",
            help="A trace id, a `traceparent`, or the value of a field such as `request_id`.",
        ),
    ],
    topics: Annotated[
        str,
        typer.Option(
            "--topics",
            metavar="TOPICS",
            help="Topic names and patterns, separated by commas.",
            autocompletion=complete_topic,
        ),
    ] = LOG_TOPICS,
    since: Since = "",
    until: Until = "",
    format_: Annotated[
        str,
        typer.Option(
            "--format",
            metavar="FORMAT",
            help="`text` (the default on a terminal) or `jsonl` (the default in a pipe).",
        ),
    ] = "",
) -> None:
    """Show the spans and log lines of one request.

    Spans form a waterfall, with each log line, event (◆) and link (→) under its span. The slowest
    step is the span that spent the most time outside of its children, or the longest wait of a job.
    A request without spans is a list of its lines.
    Times and exit codes are those of `millstream search`. For example:

        millstream trace 4bf92f3577b34da6a3ce929d0e0e4736
        millstream trace 7f3a --since 1d
    """
    from millstream_server.cli.commands.logs.rendering.json_lines import json_lines
    from millstream_server.cli.commands.logs.rendering.notes import no_hits
    from millstream_server.cli.commands.logs.rendering.traces import row_object, waterfall
    from millstream_server.cli.commands.logs.session import open_session

    screen = Screen(invocation.output)
    form = format_of(format_, _FORMATS, is_terminal=screen.is_terminal)
    since_ms, until_ms = time_range_of(since, until, now_ms())
    with open_session(invocation, screen, topics_of(topics), "") as session:
        found = session.trace(id_, since=since_ms, until=until_ms)
        if form == "jsonl":
            screen.write(json_lines(row_object(row, found) for row in found))
        elif found:
            screen.write_rows(waterfall(found, screen.width))
    progress = session.progress
    if not found:
        screen.note(f"No span or line has the id {id_}. {no_hits(session.topics, progress)}")
    for note in found.notes:
        screen.note(note)
    session.report_policies()
    for hint in progress.hints:
        screen.hint(hint)
    if session.is_incomplete or not found:
        raise Finished(EXIT_ERROR if session.is_incomplete else EXIT_NO_HITS)
