"""``millstream erase``: removes matching records for good, and shows the progress of erasures."""

import sys
from time import monotonic, sleep
from typing import Annotated

import typer

from millstream.shared.units import parse_duration_ms
from millstream.v1 import erasure_service_pb2 as pb
from millstream_server.cli.commands.erasure import reports
from millstream_server.cli.commands.erasure.client import ErasureClient, connect
from millstream_server.cli.commands.logs import arguments
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.wall_clock import now_ms

_POLL_S = 0.25
# The command reports a problem once it has lasted this long.
_PATIENCE_S = 3.0
_MISSES_VERSIONS = (
    "the query does not cover all schema versions; change it as the warning says, or add "
    "--ignore-schema-versions"
)


def erase(
    invocation: Invocation,
    topics: arguments.Topics,
    query: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="QUERY",
            help="The query. Without one, the command asks for it or reads it from stdin, which "
            "keeps it out of the shell's history.",
        ),
    ] = None,
    since: arguments.Since = "",
    until: arguments.Until = "",
    wait: Annotated[
        str,
        typer.Option(
            "--wait",
            metavar="DURATION",
            help="How long to wait for the erasure. The command then fails and names the "
            "unfinished replicas, while the cluster continues.",
        ),
    ] = "5m",
    anywhere: Annotated[
        bool,
        typer.Option(
            "--anywhere",
            help="Also match text in keys, and in the names of fields and headers. Without this, "
            "text matches in values and in the values of headers.",
        ),
    ] = False,
    dead_letters: Annotated[
        bool,
        typer.Option(
            "--dead-letters",
            help="Also erase from the dead-letter topics to which queues or consumer groups may "
            "have copied the records. Without this, the command only names them.",
        ),
    ] = False,
    ignore_schema_versions: Annotated[
        bool,
        typer.Option(
            "--ignore-schema-versions",
            help="Erase even if the query names a field that some schema versions have under "
            "another name, or lack although it has a default.",
        ),
    ] = False,
) -> None:
    """Erase the records that match a query, for good.

    The command shows the count and some samples, and asks for confirmation. The records then leave
    all replicas, the archive and the continuous backup. The other records keep their offsets. The
    query is neither logged nor stored. `erase status` shows the progress of all erasures:

        millstream erase @logs '"hunter2"'
        millstream erase status
    """
    if topics == "status" and not query:
        with connect(invocation) as client:
            reports.show_erasures(invocation.output, client.list_erasures())
        return
    if not all(word.strip() for word in query or ()):
        raise UsageError(
            "an argument of the query is empty, so nothing was erased; check for an unset "
            "variable, or use `millstream topic trim` to delete all records"
        )
    try:
        wait_s = parse_duration_ms(wait) / 1000
    except ValueError as error:
        raise UsageError(f"--wait: {error}") from None
    since_ms, until_ms = arguments.time_range_of(since, until, now_ms())
    request = pb.PlanErasureRequest(
        topics=arguments.topics_of(topics),
        query=arguments.query_of(query) if query else _read_query(),
        since_ms=since_ms,
        until_ms=until_ms,
        anywhere=anywhere,
        include_dead_letters=dead_letters,
    )
    with connect(invocation) as client:
        plan = client.plan(request)
        _erase(
            invocation,
            client,
            plan,
            wait_s,
            anywhere=anywhere,
            ignore_schema_versions=ignore_schema_versions,
        )


def _read_query() -> str:
    if sys.stdin.isatty():
        return str(typer.prompt("Query", hide_input=True, err=True))
    query = sys.stdin.read().removeprefix("\ufeff").strip()
    if "\n" in query:
        raise UsageError("stdin has several lines, but a query has one; join them with OR")
    return query


def _erase(
    invocation: Invocation,
    client: ErasureClient,
    plan: pb.ErasurePlan,
    wait_s: float,
    *,
    anywhere: bool,
    ignore_schema_versions: bool,
) -> None:
    output, effects = invocation.output, reports.effects(plan)
    # The output of a script often ends up in a log, where samples would leak the text again.
    shows_samples = invocation.dry_run or not invocation.assume_yes
    reports.show_plan(output, plan, shows_samples=shows_samples)
    if plan.misses_schema_versions and not ignore_schema_versions:
        if not invocation.dry_run:
            raise CommandError(f"nothing was erased, because {_MISSES_VERSIONS}")
        output.warn(f"the erasure would be rejected, because {_MISSES_VERSIONS}")
    if invocation.dry_run or not effects:
        output.note(
            f"would erase {effects}" if effects else "no record matches; nothing was erased"
        )
        reports.show_further_records(output, plan)
        output.show(reports.plan_document(plan))
        if not effects:
            _check_earlier_erasures(invocation, client, plan)
        return
    if not invocation.assume_yes:
        reports.show_further_records(output, plan)
    invocation.confirm(f"Erase {effects}? This cannot be undone.")
    number = client.erase(plan, anywhere=anywhere, ignore_schema_versions=ignore_schema_versions)
    output.note(f"erasure {number} has begun, and continues if this command stops")
    status, has_archive = _wait(invocation, client, number, wait_s)
    if status.is_complete and output.prints_tables:
        places = "all replicas, the archive and its backup" if has_archive else "all replicas"
        output.line(f"erased {effects} from {places}")
    output.show(reports.status_document(status) | reports.further_document(plan))
    reports.show_other_copies(output, status, has_archive=has_archive)
    reports.show_further_records(output, plan)
    if status.old_versions_url:
        raise CommandError(f"erasure {number} is incomplete: {status.backup_problem}")
    if status.missed_alerts:
        raise CommandError(reports.MISSED_ALERTS)
    if not status.is_complete:
        raise CommandError(
            f"erasure {number} is not complete yet: it waits for "
            f"{'; '.join(reports.obstacles(status))}; `millstream erase status` shows its progress"
        )


def _check_earlier_erasures(
    invocation: Invocation, client: ErasureClient, plan: pb.ErasurePlan
) -> None:
    """The leaders have no match as soon as an erasure has begun, so a script that retries the
    command must not take that for success."""
    earlier = [
        status
        for status in client.list_erasures().erasures
        if any(topic in plan.record_counts for topic in status.topics)
    ]
    for status in earlier:
        for line in reports.remaining_work(status):
            invocation.output.warn(line)
    # Only a new erasure can make up for missed alerts, and this plan has found none.
    unfinished = [each for each in earlier if not (each.is_complete or each.missed_alerts)]
    if unfinished:
        problem = (
            f"erasure {unfinished[0].number} of these topics is not complete yet, so the text may "
            "remain; `millstream erase status` shows its progress"
        )
        if not invocation.dry_run:
            raise CommandError(problem)
        invocation.output.warn(problem)


def _wait(
    invocation: Invocation, client: ErasureClient, number: int, wait_s: float
) -> tuple[pb.ErasureStatus, bool]:
    """Return the last status, and whether the cluster has an archive."""
    started_s = changed_s = monotonic()
    last = shown = ""
    while True:
        listing = client.list_erasures()
        status = next((each for each in listing.erasures if each.number == number), None)
        if status is None:
            raise CommandError(f"you may no longer describe the topics of erasure {number}")
        needs_user = status.missed_alerts or status.old_versions_url
        if status.is_complete or needs_user or monotonic() >= started_s + wait_s:
            return status, listing.has_archive
        problems = status.backup_problem, *(each.problem for each in status.unfinished_brokers)
        if (text := "; ".join(reports.obstacles(status))) != last:
            last, changed_s = text, monotonic()
        elif any(problems) and text != shown and monotonic() >= changed_s + _PATIENCE_S:
            shown = text
            invocation.output.note(f"waiting for {text}")
        sleep(_POLL_S)
