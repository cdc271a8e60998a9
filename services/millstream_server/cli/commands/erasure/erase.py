"""``millstream erase``: removes matching records for good, and shows the progress of erasures."""

import sys
from time import monotonic, sleep
from typing import Annotated

import typer

from millstream import MillstreamError
from millstream.shared.units import parse_duration_ms
from millstream.shared.wording import counted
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
_MAY_REMAIN = "the text may remain in the places that the warnings name"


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
            help="Also match text in the names of fields and headers. Without this, text matches "
            "in keys, in values and in the values of headers.",
        ),
    ] = False,
) -> None:
    """Erase the records that match a query, for good.

    The command shows the count and some samples, and asks for confirmation. The records, and the
    topics' dead letters that match, then leave all replicas, the archive and the continuous backup.
    The other records keep their offsets. The exit code is 0 only if no known place may still have a
    match. The query is neither logged nor stored. A time needs a zone, unless the local zone is
    UTC. `erase status` shows the progress of erasures:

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
    since_ms, until_ms = arguments.time_range_of(since, until, now_ms(), needs_zone=True)
    request = pb.PlanErasureRequest(
        topics=arguments.topics_of(topics),
        query=arguments.query_of(query) if query else _read_query(),
        since_ms=since_ms,
        until_ms=until_ms,
        anywhere=anywhere,
    )
    with connect(invocation) as client:
        _erase(invocation, client, request, wait_s)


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
    request: pb.PlanErasureRequest,
    wait_s: float,
) -> None:
    plan = client.plan(request)
    if not (plan.includes_dead_letters or invocation.dry_run):
        raise CommandError(
            "nothing was erased, because the broker runs release 0.7.0, which also deletes records "
            "that it has not scanned; finish the upgrade first"
        )
    output, effects = invocation.output, reports.effects(plan)
    # The output of a script often ends up in a log, where samples would leak the text again.
    shows_samples = invocation.dry_run or not invocation.assume_yes
    reports.show_plan(output, plan, shows_samples=shows_samples)
    if invocation.dry_run or not effects:
        output.note(
            f"would erase {effects}" if effects else "no record matches; nothing was erased"
        )
        output.show(reports.plan_document(plan))
    if not (any(plan.record_counts.values()) or plan.alert_count):
        _check_earlier_erasures(invocation, client, plan)
    if invocation.dry_run or not effects:
        if plan.remaining_places and not invocation.dry_run:
            raise CommandError(_MAY_REMAIN)
        return
    invocation.confirm(f"Erase {effects}? This cannot be undone.")
    number = client.erase(plan, anywhere=request.anywhere)
    output.note(f"erasure {number} has begun, and continues if this command stops")
    status, has_archive = _wait(invocation, client, number, wait_s)
    if status.is_complete and output.prints_tables:
        copies = "all replicas, the archive and its backup" if has_archive else "all replicas"
        output.line(f"erased {effects} from {copies}")
    places = [*plan.remaining_places]
    if status.is_complete and not (places or reports.waiting_backups(status)):
        places = _check_again(invocation, client, request)
    document = reports.status_document(status) | reports.further_document(plan)
    output.show(document | {"remainingPlaces": places + reports.waiting_backups(status)})
    reports.show_other_copies(output, status, has_archive=has_archive)
    if status.old_versions_url:
        raise CommandError(f"erasure {number} is incomplete: {status.backup_problem}")
    if status.missed_alerts:
        raise CommandError(reports.MISSED_ALERTS)
    if not status.is_complete:
        raise CommandError(
            f"erasure {number} is not complete yet: it waits for "
            f"{'; '.join(reports.obstacles(status))}; `millstream erase status` shows its progress"
        )
    if places or reports.waiting_backups(status):
        raise CommandError(_MAY_REMAIN)


def _check_again(
    invocation: Invocation, client: ErasureClient, request: pb.PlanErasureRequest
) -> list[str]:
    """Scan again after an erasure, and report and return the places that may have matches. A write,
    a new dead letter or an unclean election may have added some since the first scan."""
    try:
        plan = client.plan(request)
    except MillstreamError as error:
        places = [f"the scan after the erasure has failed, so erase again: {error.message}"]
    else:
        places = [*plan.remaining_places]
        places += (
            f"{topic} has {counted(count, 'matching record')} that the first scan did not see; "
            "stop their source, and erase again"
            for topic, count in sorted(plan.record_counts.items())
            if count
        )
    for place in places:
        invocation.output.warn(place)
    return places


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
    elif any(map(reports.waiting_backups, earlier)) and not invocation.dry_run:
        raise CommandError(_MAY_REMAIN)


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
