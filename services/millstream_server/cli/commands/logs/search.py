"""``millstream search``: finds or counts log lines."""

from typing import Annotated

import typer

from millstream_server.cli.commands.logs.arguments import (
    Extract,
    ExtractRegex,
    Query,
    Since,
    Topics,
    Until,
    format_of,
    query_of,
    time_range_of,
)
from millstream_server.cli.commands.logs.screen import Screen
from millstream_server.cli.invocation.durations import duration_ms
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.wall_clock import now_ms

_FORMATS = ("text", "wide", "jsonl", "csv", "parquet")
# The limits on a terminal.
_HITS_SHOWN = 200
_GROUPS_SHOWN = 50


def search(
    invocation: Invocation,
    topics: Topics,
    query: Query = None,
    since: Since = "",
    until: Until = "",
    last: Annotated[
        int | None,
        typer.Option("-n", "--last", metavar="N", help="Print only the newest N hits.", min=1),
    ] = None,
    first: Annotated[
        int | None,
        typer.Option("--first", metavar="N", help="Print only the oldest N hits.", min=1),
    ] = None,
    everything: Annotated[
        bool,
        typer.Option(
            "--all",
            help=f"On a terminal, print more than the newest {_HITS_SHOWN} hits or the top "
            f"{_GROUPS_SHOWN} counts.",
        ),
    ] = False,
    newest_first: Annotated[
        bool, typer.Option("--newest-first", help="Print the newest hit first.")
    ] = False,
    context: Annotated[
        int,
        typer.Option(
            "-C",
            "--context",
            metavar="N",
            help="Also print the N records before and after each hit in its partition.",
            min=0,
        ),
    ] = 0,
    count: Annotated[
        bool, typer.Option("-c", "--count", help="Print only the number of hits.")
    ] = False,
    count_by: Annotated[
        list[str] | None,
        typer.Option(
            "--count-by",
            metavar="FIELDS",
            help="Count the hits for each value of up to four fields, separated by commas.",
        ),
    ] = None,
    every: Annotated[
        str,
        typer.Option(
            "--every", metavar="DURATION", help="Count the hits in time buckets, such as `5m`."
        ),
    ] = "",
    stats: Annotated[
        list[str] | None,
        typer.Option(
            "--stats",
            metavar="LIST",
            help="Compute statistics such as `'p95(duration_ms),avg(bytes)'`. The functions are "
            "`sum`, `avg`, `min`, `max`, `distinct`, `median` and any percentile. "
            "`occurrences(trace_id)` counts each trace once, and each line without one.",
        ),
    ] = None,
    top: Annotated[
        int | None,
        typer.Option(
            "--top", metavar="N", help="Print only the top N values of `--count-by`.", min=1
        ),
    ] = None,
    top_by: Annotated[
        str,
        typer.Option(
            "--top-by", metavar="STAT", help="Rank the values by this statistic, largest first."
        ),
    ] = "count",
    follow: Annotated[
        bool, typer.Option("-f", "--follow", help="Points to `millstream tail`.", hidden=True)
    ] = False,
    extract: Extract = None,
    extract_regex: ExtractRegex = None,
    fields: Annotated[
        list[str] | None,
        typer.Option(
            "--fields",
            metavar="FIELDS",
            help="Add these fields of each hit to `jsonl`, `csv` or `parquet`, separated by "
            "commas. `'*'` adds all. Parquet gets them as one JSON column, `fields`.",
        ),
    ] = None,
    with_bytes: Annotated[
        bool,
        typer.Option(
            "--with-bytes",
            help="Add the original value wherever the column `line` differs from it: "
            "`value_bytes` (and `decoded_key`) in `parquet`, and `value_base64` in `csv`, which "
            "also gets `tombstone`, `has_key`, `key`, `key_base64` and `headers`.",
        ),
    ] = False,
    format_: Annotated[
        str,
        typer.Option(
            "--format",
            metavar="FORMAT",
            help="`text` (the default on a terminal), `wide` (text with every field in full), "
            "`jsonl` (the default in a pipe), `csv` or `parquet`.",
        ),
    ] = "",
) -> None:
    """Find or count log lines.

    A query has words, `'"quoted phrases"'` and conditions such as `service=shop`, `status>=500`,
    `level>=warning` and `path~regex`. A line must match all of them, unless you combine them with
    `OR`, `NOT` and parentheses.

    A TIME is an age such as `1h`, or a time such as `14:00`, `'yesterday 14:00'` or
    `2026-01-31T12:00`. It is local time, like the output, unless a zone such as `UTC` follows.

    The exit code is 0 if there are hits, and 1 if there are none. It is 2 after an error, or if a
    partition could not be searched. `millstream trace ID` shows one whole request. For example:

        millstream search @logs --since 1h 'service=shop level>=error'
        millstream search @logs request_id=7f3a --context 5
        millstream search @logs level=error --count-by service --every 1h
        millstream search @logs --count-by @route --stats 'p95(@duration_ms)'
        millstream search @logs --extract 'took <ms> ms' --stats 'p95(ms)'
    """
    from millstream_server.cli.commands.logs.hints import conclude
    from millstream_server.cli.commands.logs.session import open_search

    if follow:
        raise UsageError(
            "to follow new lines, use `millstream tail` with the same topics and query"
        )
    screen, start_ms = Screen(invocation.output), now_ms()
    form = format_of(format_, _FORMATS, is_terminal=screen.is_terminal)
    since_ms, until_ms = time_range_of(since, until, start_ms)
    if sum(map(bool, (last, first, everything))) > 1:
        raise UsageError("use only one of -n, --first and --all")
    if (top or top_by != "count") and not count_by:
        raise UsageError("--top and --top-by need --count-by; for the newest hits, use -n")
    counts = count or count_by or every or stats
    if counts and (last or first or newest_first or context):
        raise UsageError("counts cannot be combined with -n, --first, --newest-first or --context")
    if form in ("csv", "parquet") and (counts or context):
        raise UsageError(f"--format {form} cannot be combined with counts or --context")
    if fields and (counts or context):
        raise UsageError("--fields cannot be combined with counts or --context")
    if fields and form in ("text", "wide"):
        raise UsageError("--fields needs --format jsonl, csv or parquet")
    if with_bytes and form not in ("csv", "parquet"):
        raise UsageError("--with-bytes needs --format csv or parquet; jsonl always has the bytes")
    has_default_limit = screen.is_terminal and not (last or first or everything or top)
    whole_query = query_of(query, extract, extract_regex)
    with open_search(invocation, screen, topics, whole_query) as session:
        if counts:
            from millstream.shared.search.statistics import statistic_names
            from millstream_server.cli.commands.logs.counting import CountOptions, print_counts

            grouping = CountOptions(
                since_ms,
                until_ms,
                fields=_names_in(count_by),
                interval_ms=duration_ms("--every", every) if every else None,
                rows_max=_GROUPS_SHOWN if has_default_limit else None,
                stats=statistic_names(stats or (), top_by),
                top=top,
                top_by=top_by,
            )
            print_counts(session, grouping, form, start_ms)
        else:
            from millstream_server.cli.commands.logs.searching import HitSelection, print_hits

            selection = HitSelection(
                since_ms,
                until_ms,
                limit=_HITS_SHOWN if has_default_limit else last or first,
                keeps_newest=not first,
                is_default_limit=has_default_limit,
                newest_first=newest_first,
                fields=_names_in(fields),
                with_bytes=with_bytes,
            )
            print_hits(session, selection, form, context)
    conclude(session, query or ())


def _names_in(lists: list[str] | None) -> list[str]:
    return [name.strip() for names in lists or () for name in names.split(",")]
