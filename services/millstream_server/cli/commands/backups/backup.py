"""``millstream backup``: takes and verifies backups."""

from pathlib import Path
from typing import Annotated

import typer

from millstream.shared.units.formats import format_timestamp
from millstream.shared.wording import counted, format_size, similar
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.server_extra import require_server

_PROBLEMS_SHOWN = 20


def create(
    invocation: Invocation,
    url: Annotated[
        str,
        typer.Argument(
            metavar="URL",
            help="A folder on this machine, or a bucket. The default is the cluster's archive.",
        ),
    ] = "",
    repair: Annotated[
        bool,
        typer.Option("--repair", help="Read the whole backup first, and replace corrupt objects."),
    ] = False,
    force: Annotated[
        bool,
        typer.Option(
            "--force",
            help="Discard the backup's records that the cluster lacks, for example after a "
            "rollback or an unclean election. With --dry-run, list them.",
        ),
    ] = False,
) -> None:
    """Back up the running cluster.

    The backup has all topics, committed offsets, users and rules. Another backup to the same URL
    uploads only what is new or missing, also after an interruption. The command writes the objects
    itself, with the credentials and `$AWS_ENDPOINT_URL` of its environment. The exit code is 1 if
    a partition could not be copied or repaired, or if the backup has records that the cluster
    lacks. It is 74 if a missing or an unknown point blocks the continuous backup.

        millstream backup file:///mnt/backup
        millstream backup s3://backups/logs
    """
    if (
        url.isalpha()
        and not Path(url).is_dir()
        and (close := similar(url, ("create", "forget", "status", "verify")))
    ):
        raise UsageError(
            f"did you mean `millstream backup {close[0]}`? For a new folder, write ./{url}"
        )
    url = url and checked_url(url)
    from millstream_server.cli.commands.backups.client import back_up, known_defects

    output = invocation.output
    result = back_up(invocation, url, repair=repair, force=force)
    if invocation.dry_run:
        output.note(f"would back up the cluster to {result.url}")
        return
    uploaded, repairs = result.uploaded_bytes, result.repairs
    lost = [f"lost {problem}" for problem in repairs.lost]
    problems = [*lost, *result.problems, *map(str, repairs.remaining)]
    if result.is_continuous and not problems:
        problems = known_defects(invocation)
    is_complete = not (problems or result.stale_partition_count)
    output.note(
        f"backed up {'the cluster' if is_complete else 'only a part of the cluster'} to "
        f"{'the continuous backup at ' if result.is_continuous else ''}{result.url} as of "
        f"{format_timestamp(result.time_ms)}: {format_size(result.size_bytes)} of records"
        + ("" if uploaded is None else f", {format_size(uploaded)} uploaded")
    )
    output.show(
        {
            "url": result.url,
            "backup": result.root,
            "isContinuous": result.is_continuous,
            "timeMs": result.time_ms,
            "sizeBytes": result.size_bytes,
            "uploadedBytes": uploaded,
            "stalePartitionCount": result.stale_partition_count,
            "repairedObjectCount": len(repairs.repaired),
            "problems": problems,
        }
    )
    if count := len(repairs.repaired):
        output.warn(f"replaced {counted(count, 'missing or corrupt object')}")
    _warn(invocation, problems)
    if count := len(repairs.remaining):
        raise CommandError(
            f"the cluster could not replace {counted(count, 'missing or corrupt object')}; see "
            "`millstream health` and repair again, or restore the objects from another copy"
        )
    if count := result.stale_partition_count:
        raise CommandError(
            f"the backup lacks the newest records of {counted(count, 'partition')}; "
            "see `millstream backup status` and `millstream health`, and then back up again"
        )
    if lost:
        raise CommandError(
            "the backup has lost records that the cluster no longer has, so only another backup "
            "can restore them; all other records are backed up"
        )
    if problems:
        raise CommandError("the backup is incomplete; see `millstream backup status`")


def verify(
    invocation: Invocation,
    url: Annotated[
        str, typer.Argument(metavar="URL", help="The backup, or a cluster's `archive.url`.")
    ],
    backup: Annotated[
        str, typer.Option("--backup", metavar="ID", help="Choose a backup if the URL has several.")
    ] = "",
) -> None:
    """Check every manifest and checksum of a backup.

    The command reads the whole backup, and needs no cluster. The exit code is 1 if an object is
    missing or corrupt, if the backup missed a partition, or if it mixes two clusters.
    """
    url = checked_url(url)
    from millstream_server.archive.backup_objects.lineage import stale_partitions
    from millstream_server.cli.commands.backups.client import verify_backup

    output = invocation.output
    (root, point), result = verify_backup(output, url, backup)
    stale = stale_partitions(point)
    problems = list(map(str, result.problems))
    missing_points = [result.missing_point] if result.missing_point else []
    output.show(
        {
            "url": url,
            "backup": root,
            "timeMs": point.cut_ms,
            "partitionCount": result.partition_count,
            "objectCount": result.object_count,
            "sizeBytes": result.size_bytes,
            "stalePartitionCount": len(stale),
            "problems": problems + result.mixtures + missing_points,
        }
    )
    _warn(invocation, problems + result.mixtures + stale)
    if result.missing_point:
        raise CommandError(result.missing_point)
    if problems:
        raise CommandError(
            f"the backup has {counted(len(problems), 'missing or corrupt object')}; run "
            f"`millstream backup {url} --repair`, or restore the objects from another copy"
        )
    if result.mixtures:
        raise CommandError(
            "the backup seems to mix a cluster with its clone or with a rolled-back state; stop "
            "the backups of any clone, and back up to a new URL"
        )
    if stale:
        raise CommandError(
            "the backup is incomplete: it lacks some or all records of "
            f"{counted(len(stale), 'partition')}; see `millstream health`, and then back up again"
        )
    output.note(
        f"the backup of {format_timestamp(point.cut_ms)} is intact: "
        f"{counted(result.partition_count, 'partition')}, "
        f"{counted(result.object_count, 'object')}, {format_size(result.size_bytes)}"
    )


def checked_url(url: str) -> str:
    """Return a valid URL. A new folder needs a slash, because it may be a mistyped command."""
    require_server()
    from millstream_server.archive.store.location import parse_url

    if url and ":" not in url.partition("/")[0]:
        if "/" not in url and not Path(url).is_dir():
            raise UsageError(
                f"there is no folder {url}; write a path such as ./{url}, or s3://BUCKET/PREFIX"
            )
        url = Path(url).resolve().as_uri()
    try:
        parse_url(url)
    except ValueError as error:
        message = str(error).replace("archive.endpoint", "$AWS_ENDPOINT_URL")
        raise UsageError(f"the URL {message}; see `millstream backup --help`") from None
    return url.rstrip("/")


def _warn(invocation: Invocation, problems: list[str]) -> None:
    for problem in problems[:_PROBLEMS_SHOWN]:
        invocation.output.warn(problem)
    if len(problems) > _PROBLEMS_SHOWN:
        invocation.output.warn(f"and {len(problems) - _PROBLEMS_SHOWN} more")
