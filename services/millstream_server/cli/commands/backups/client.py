"""Connects ``millstream backup`` to the cluster and the store. It needs the server's libraries."""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from math import ceil
from pathlib import Path
from random import Random

import structlog

from millstream import AdminConfig, MillstreamError
from millstream.shared.tooling.connection import Connection
from millstream.v1 import backup_service_pb2 as pb
from millstream_protocol.errors import ServiceError
from millstream_server.archive.backup_objects.lineage import stale_partitions, summarize
from millstream_server.archive.backup_objects.loader import BackupLoader
from millstream_server.archive.backup_objects.orphans import explain_orphans, orphaned_sequences
from millstream_server.archive.backup_objects.point import BackupPoint, PointPosition
from millstream_server.archive.backup_objects.points import (
    FoundBackup,
    NoSingleBackupError,
    find_backup,
    newest_point,
    other_backups,
    published_names,
)
from millstream_server.archive.marker.binding import marker_key
from millstream_server.archive.store.bucket_options import has_endpoint_variable
from millstream_server.archive.store.errors import MissingObjectError, StoreError
from millstream_server.archive.store.interface import COMMAND_PATIENCE_MS, ObjectStore
from millstream_server.archive.store.location import parse_url
from millstream_server.archive.store.old_versions import old_versions_advice
from millstream_server.archive.store.opening import open_store
from millstream_server.backup.divergence import rival_names
from millstream_server.backup.integrity.defects import is_defect_problem
from millstream_server.backup.integrity.repairs import RepairReport, repairs_in
from millstream_server.backup.integrity.verification import (
    BackupProblem,
    VerificationReport,
    verify,
)
from millstream_server.backup.separate.client import LONG_CALL_MS, BackupClient
from millstream_server.backup.separate.guard import (
    DivergedBackupError,
    OrphanedObjectsError,
    lacked_records,
)
from millstream_server.backup.separate.inspection import ForcedDiscards, find_discards
from millstream_server.backup.separate.run import SeparateBackup
from millstream_server.backup.separate.segment_erasure import local_rewriter
from millstream_server.cli.invocation.failures import EXIT_INTERRUPTED, CommandError, exit_code_of
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Output
from millstream_server.runtime.monitoring.logging_setup import configure_logging

_KIB = 1024
_MIB = 1024 * _KIB
_RETRIES = 2
_PROGRESS_S = 0.25
_VERIFICATIONS_MAX = 3
# More keys may not fit into a request.
_REPAIRS_PER_ROUND = 10_000
_ORPHANS = "the objects whose point is missing, with any records that the cluster has deleted"


@dataclass(frozen=True)
class BackupResult:
    """A backup after a run of the command."""

    url: str
    root: str
    time_ms: int
    size_bytes: int
    stale_partition_count: int
    is_continuous: bool
    # Only the brokers know these for the continuous backup.
    uploaded_bytes: int | None = None
    problems: list[str] = field(default_factory=list)
    repairs: RepairReport = field(default_factory=RepairReport)


def back_up(invocation: Invocation, url: str, *, repair: bool, force: bool) -> BackupResult:
    """Bring a backup up to date, unless this is a dry run."""
    if not structlog.is_configured():  # The copier's warnings would go to stdout.
        configure_logging("console", "warning")
    config = replace(invocation.client_config(), request_timeout_ms=LONG_CALL_MS, retries=_RETRIES)
    try:
        return asyncio.run(_back_up(invocation, config, url, repair=repair, force=force))
    except KeyboardInterrupt:
        raise CommandError(
            "the backup was interrupted, and any earlier one is still valid; run the command "
            "again to continue",
            EXIT_INTERRUPTED,
        ) from None
    except ServiceError as error:
        if isinstance(error.__cause__, MillstreamError):
            if error.message.startswith("the backup failed"):  # The broker names the cause.
                raise CommandError(error.message, exit_code_of(error.__cause__)) from None
            raise error.__cause__ from None
        raise CommandError(f"{error.message}; see `millstream health`") from error


def known_defects(invocation: Invocation) -> list[str]:
    """Return a missing or corrupt object that the continuous backup is known to need, if any."""
    problem = ""
    with suppress(MillstreamError), invocation.admin() as admin:  # The round itself has succeeded.
        problem = admin.describe_backups().problem
    return [problem] if is_defect_problem(problem) else []


async def _back_up(
    invocation: Invocation, config: AdminConfig, url: str, *, repair: bool, force: bool
) -> BackupResult:
    output = invocation.output
    connection = Connection.to(config)
    await connection.start()
    try:
        client = BackupClient(connection)
        begun = await client.begin(url, validate_only=True)
        if invocation.dry_run:
            await _preview(output, client, begun, url, force=force)
            return _result_of(begun, RepairReport())
        names_archive = begun.is_continuous
        if names_archive and (not url or await _may_be_archive(output, url, begun.root)):
            repairs = await _repair_continuous(output, client, begun) if repair else RepairReport()
            discarded = await _expected_discards(client, begun) if force else []
            updated = await update_continuous(client, url, force=force)
            if updated is not None:
                for line in discarded:
                    output.warn(line)
                return _result_of(updated, repairs)
        _create_folder(url)
        async with _opened(url) as store:
            # The cluster remembers the URL, so a mistake must show first.
            await store.folders("")
            if names_archive:
                output.note(f"{url} is not the archive here, so it gets a separate backup")
            begun = await client.begin(url, is_separate=names_archive)
            for other in await other_backups(store, begun.root):
                output.warn(
                    f"{url} also has the backup {summarize(*other)}, which this cluster's "
                    "erasures do not reach; delete that folder once no cluster needs it"
                )
            corrupt = await _problems(output, store, begun.root) if repair else []
            return await _copy(output, client, begun, store, corrupt, force=force)
    finally:
        await connection.close()


async def update_continuous(
    client: BackupClient, url: str, *, force: bool
) -> pb.BeginBackupResponse | None:
    """Run a round of the continuous backup. Return None if ``url`` turns out to lead to an older
    copy of the archive. ``force`` is then meant for that store, so this is found out first."""
    if url:
        updated = await client.begin(url)
        if await _is_older_copy(url, updated):
            return None
        if not force:
            return updated
    return await client.begin(url, force=force)


async def _preview(
    output: Output, client: BackupClient, begun: pb.BeginBackupResponse, url: str, *, force: bool
) -> None:
    """List what ``force`` would discard. Without it, fail if a separate backup would."""
    if begun.is_continuous and url and not await _may_be_archive(output, url, begun.root):
        begun = await client.begin(url, validate_only=True, is_separate=True)
    if begun.is_continuous:
        if force:
            await _preview_continuous(output, client, begun)
        return
    if not begun.root or _is_new_folder(url):
        return
    async with _opened(begun.url) as store:
        try:
            discards = await find_discards(client, begun, store)
            if discards.has_orphans and not force:
                raise CommandError(explain_orphans(begun.url, begun.root))
            if discards.names and not force:
                raise DivergedBackupError(lacked_records(discards.names))
        except DivergedBackupError as error:
            raise CommandError(_explain_divergence(begun, error)) from None
    _show_preview(output, discards)


async def _preview_continuous(
    output: Output, client: BackupClient, begun: pb.BeginBackupResponse
) -> None:
    discards = await _continuous_discards(client, begun)
    _show_preview(output, discards)
    if discards.names or discards.deleted:
        restore = f"millstream restore --topic NAME --as NEW --from {begun.url}"
        output.note(f"to save a topic first, run `{restore}`")
    if discards.is_unrecorded:
        output.warn(
            "the cluster has no record of that backup, so --force fails until you delete "
            f"{begun.url}/{begun.root}/backups"
        )


def _show_preview(output: Output, discards: ForcedDiscards) -> None:
    for records in _described(discards):
        output.warn(f"would discard {records}")
    for name in discards.unchecked:
        output.warn(f"cannot compare {name} with the backup, because its log is unavailable")


def _described(discards: ForcedDiscards) -> list[str]:
    return [
        *(f"the backup's {lacked_records([name])}" for name in discards.names),
        *(f"the backup's deleted records of {name}" for name in discards.deleted),
        *([_ORPHANS] if discards.has_orphans else []),
    ]


async def _continuous_discards(
    client: BackupClient, begun: pb.BeginBackupResponse
) -> ForcedDiscards:
    cluster_id, _, archive_id = begun.root.partition("/")
    if not archive_id:
        return ForcedDiscards([], [], has_orphans=False)
    async with _opened(begun.url) as store:
        await store.size(marker_key(cluster_id, archive_id))  # The URL may lead elsewhere here.
        discards = await find_discards(client, begun, store)
    if (await client.begin("", validate_only=True)).cut_ms == begun.cut_ms:
        return discards
    # A round has succeeded meanwhile, so the newest point is the cluster's own.
    return ForcedDiscards(discards.names, discards.unchecked, has_orphans=False)


async def _expected_discards(client: BackupClient, begun: pb.BeginBackupResponse) -> list[str]:
    """Return the warnings for a forced round, which also works if only the brokers can read the
    archive."""
    try:
        discards = await _continuous_discards(client, begun)
    except (CommandError, ServiceError) as error:
        return [f"cannot tell which records --force has discarded: {error.message}"]
    return [f"discarded {records}" for records in _described(discards)]


def _is_new_folder(url: str) -> bool:
    location = parse_url(url)
    return location.scheme == "file" and not Path(location.path).exists()


def _result_of(begun: pb.BeginBackupResponse, repairs: RepairReport) -> BackupResult:
    return BackupResult(
        begun.url,
        begun.root,
        begun.cut_ms,
        begun.size_bytes,
        begun.stale_partition_count,
        is_continuous=begun.is_continuous,
        repairs=repairs,
    )


async def _may_be_archive(output: Output, url: str, root: str) -> bool:
    """Return False if ``archive.url`` leads to another store on this machine than on the brokers:
    to a second server with the same bucket name, or to a folder with the same path."""
    cluster_id, _, archive_id = root.partition("/")
    try:
        async with _opened(url) as store:
            with suppress(MissingObjectError):
                await store.get(marker_key(cluster_id, archive_id))
                return True
            return False
    except CommandError as error:
        if has_endpoint_variable(parse_url(url).scheme, os.environ):
            raise CommandError(
                f"{error}; to update the continuous backup, run `millstream backup` without a URL"
            ) from None
        output.warn(f"the brokers update the continuous backup, because this machine {error}")
        return True


async def _is_older_copy(url: str, updated: pb.BeginBackupResponse) -> bool:
    """Return True if a store has the archive's marker, but not the point that was just taken."""
    with suppress(CommandError):
        async with _opened(url) as store:
            point = await newest_point(store, updated.root)
            taken = PointPosition(updated.sequence, updated.cut_ms)
            return point is None or not taken.is_covered_by(point.position)
    return False


async def _problems(output: Output, store: ObjectStore, root: str) -> list[BackupProblem]:
    if (point := await newest_point(store, root)) is None:
        return []
    return (await _verify_from(output, store, FoundBackup(root, point)))[1].problems


async def _repair_continuous(
    output: Output, client: BackupClient, begun: pb.BeginBackupResponse
) -> RepairReport:
    """The command reads the backup, so that the brokers' rounds continue meanwhile."""
    async with _opened(begun.url) as store:
        problems = await _problems(output, store, begun.root)
        keys = [problem.key for problem in problems]
        for first in range(0, len(keys), _REPAIRS_PER_ROUND):
            await client.begin("", lost_keys=keys[first : first + _REPAIRS_PER_ROUND])
        return await repairs_in(
            BackupLoader(store), *await find_backup(store, begun.root), problems
        )


def _create_folder(url: str) -> None:
    """Create a private folder, but not its parent, which may be a share that is not mounted."""
    if (location := parse_url(url)).scheme == "file":
        with suppress(FileExistsError, FileNotFoundError):  # The store explains a missing folder.
            Path(location.path).mkdir(mode=0o700)


async def _copy(
    output: Output,
    client: BackupClient,
    begun: pb.BeginBackupResponse,
    store: ObjectStore,
    corrupt: list[BackupProblem],
    *,
    force: bool,
) -> BackupResult:
    async def show_progress() -> None:
        with output.progress("Backing up", None, "MiB") as progress:
            while progress.is_shown:
                progress.set(ceil(store.counters.uploaded_bytes / _MIB))
                await asyncio.sleep(_PROGRESS_S)

    showing = asyncio.create_task(show_progress())
    try:
        rewrite = local_rewriter(BackupLoader(store))
        backup = SeparateBackup(client, begun, store, Random(), rewrite, force=force)
        outcome = await backup.run(corrupt)
    except DivergedBackupError as error:
        raise CommandError(_explain_divergence(begun, error)) from None
    except OrphanedObjectsError as error:
        raise CommandError(f"the backup was not updated: {error}") from None
    finally:
        showing.cancel()
    for name in outcome.discarded:
        output.warn(f"discarded the backup's {lacked_records([name])}")
    if outcome.had_orphans:
        output.warn(f"discarded {_ORPHANS}")
    if outcome.has_old_versions:
        advice = old_versions_advice(begun.url)
        output.warn(f"an erasure is incomplete: {advice}; then back up once more")
    elif outcome.has_erased_records:
        output.warn("older objects remain, and may have erased records: back up once more")
    point = outcome.point
    problems = sorted(outcome.problems.items())
    return BackupResult(
        begun.url,
        begun.root,
        point.cut_ms,
        _size_bytes(point),
        len(stale_partitions(point)),
        is_continuous=False,
        uploaded_bytes=store.counters.uploaded_bytes,
        problems=[f"{topic}:{number}: {text}" for (topic, number), text in problems],
        repairs=await repairs_in(BackupLoader(store), begun.root, point, outcome.lost),
    )


def _explain_divergence(begun: pb.BeginBackupResponse, error: DivergedBackupError) -> str:
    url = begun.url
    replacing = f"delete {url}/{begun.root}"
    if error.can_force:
        replacing = f"run `millstream backup {url} --force`"
    return (
        f"the backup was not updated, because it has {error}: the data folders were rolled back, "
        "a log has lost records, or a clone of the cluster uses the same URL. To keep that backup, "
        "back up to another URL. To replace it, stop the backups of any clone, save what you need "
        f"with `millstream restore --from {url} --data FOLDER`, and then {replacing}"
    )


def verify_backup(output: Output, url: str, choice: str) -> tuple[FoundBackup, VerificationReport]:
    """Check the newest point of a backup."""
    return asyncio.run(_verify_newest(output, url, choice))


async def _verify_newest(
    output: Output, url: str, choice: str
) -> tuple[FoundBackup, VerificationReport]:
    async with _opened(url) as store:
        return await _verify_from(output, store, await find_backup(store, choice, output.warn))


async def _verify_from(
    output: Output, store: ObjectStore, found: FoundBackup
) -> tuple[FoundBackup, VerificationReport]:
    result = await _verify(output, store, found)
    for _ in range(_VERIFICATIONS_MAX - 1):
        # A running backup may have deleted objects that it has replaced.
        newest = await newest_point(store, found.root) if result.problems else None
        if newest is None or newest == found.point:
            break
        found = found._replace(point=newest)
        result = await _verify(output, store, found)
    for name in rival_names(await published_names(store, found.root)):
        result.mixtures.append(f"the point {name} has the same number as the newest one")
    if await orphaned_sequences(store, found.root):
        result.missing_point = explain_orphans(store.url, found.root)
    return found, result


async def _verify(output: Output, store: ObjectStore, found: FoundBackup) -> VerificationReport:
    size_bytes = _size_bytes(found.point)
    unit, name = (_MIB, "MiB") if size_bytes >= 10 * _MIB else (_KIB, "KiB")
    total = max(1, size_bytes // unit)
    with output.progress("Verifying", total, name) as bar:
        loader = BackupLoader(store)
        return await verify(
            loader, *found, asyncio.to_thread, lambda done: bar.set(min(total, done // unit))
        )


def _size_bytes(point: BackupPoint) -> int:
    return sum(backup.size_bytes for topic in point.topics for backup in topic.partitions)


@asynccontextmanager
async def _opened(url: str) -> AsyncIterator[ObjectStore]:
    try:
        store = open_store(url, patience_ms=COMMAND_PATIENCE_MS)
        try:
            yield store
        finally:
            await store.close()
    except StoreError as error:
        raise CommandError(f"{error}; {error.action}") from error
    except NoSingleBackupError as error:
        raise CommandError(str(error)) from error
