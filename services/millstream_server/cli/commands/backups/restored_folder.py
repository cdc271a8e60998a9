"""Prepares a data folder whose first start restores a backup."""

import asyncio
import json
import os
import shlex
from collections.abc import Callable
from pathlib import Path

from millstream.shared.units.formats import format_timestamp
from millstream.shared.wording import counted, format_size
from millstream_metadata.topics.tiering import is_tiered
from millstream_protocol.errors import ServiceError
from millstream_server.archive.backup_objects.loader import BackupLoader
from millstream_server.archive.backup_objects.points import NoSingleBackupError, find_backup
from millstream_server.archive.store.errors import StoreError
from millstream_server.archive.store.interface import COMMAND_PATIENCE_MS
from millstream_server.archive.store.opening import open_store
from millstream_server.backup.integrity.verification import verify
from millstream_server.backup.restoring.cluster import ClusterImport
from millstream_server.backup.restoring.topics import PointRestore
from millstream_server.cli.commands.nodes.local import service_layout as layout
from millstream_server.cli.commands.nodes.local.secured_folder import SecuredFolder
from millstream_server.cli.commands.security.files import write_file
from millstream_server.cli.invocation.failures import CommandError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.wall_clock import now_ms
from millstream_server.node.config.sources import RESTORE_FILE


def prepare_folder(invocation: Invocation, url: str, choice: str, folder: Path) -> None:
    """Check a backup for missing objects, and name it in an empty folder. Raises CommandError."""
    _check_empty(folder)
    warnings: list[str] = []
    try:
        restore, problems = asyncio.run(_inspect(url, choice, warnings.append))
        plan = ClusterImport(restore)
    except StoreError as error:
        raise CommandError(f"{error}; {error.action}") from None
    except (NoSingleBackupError, ServiceError) as error:
        raise CommandError(str(error)) from None
    if not invocation.dry_run:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        if plan.was_secured:  # `up` then rejects a start without access control.
            SecuredFolder(folder).path.mkdir(mode=0o700, exist_ok=True)
        text = (
            f"restore.from = {json.dumps(restore.url, ensure_ascii=False)}\n"
            f"restore.backup = {json.dumps(restore.root, ensure_ascii=False)}\n"
        )
        write_file(folder / RESTORE_FILE, text.encode())
    _report(invocation, restore, plan, folder, problems, warnings)


def _check_empty(folder: Path) -> None:
    """A folder that was prepared but never started counts as empty."""
    for path in folder.iterdir() if folder.exists() else ():
        if path.name not in (RESTORE_FILE, "lost+found") and (
            path.is_file() or any(path.iterdir())
        ):
            remedy = "choose a new folder with --data"
            if _is_installed(folder):
                remedy = f"to replace this machine's data, {layout.STARTING_OVER}"
            raise CommandError(f"{folder} is not empty: {remedy}")


def _is_installed(folder: Path) -> bool:
    """Return True for the data folder of ``millstream setup server``."""
    return folder.resolve() == layout.DATA_FOLDER.resolve()


def _next_step(folder: Path, was_secured: bool) -> str:
    if not _is_installed(folder):
        return f"run `millstream up --data {shlex.quote(str(folder))}{' --secure' * was_secured}`"
    if os.path.exists(layout.NODE_FILE):
        return "run `millstream setup server --backup URL`"
    return (
        f"put back your copy of {layout.SETTINGS_FOLDER}, which has the settings and the CA that "
        "clients trust, run `millstream setup server HOST --backup URL`"
    )


async def _inspect(
    url: str, choice: str, warn: Callable[[str], object]
) -> tuple[PointRestore, list[str]]:
    """Return the newest point, and a line for each missing or truncated object."""
    store = open_store(url, patience_ms=COMMAND_PATIENCE_MS)
    try:
        root, point = await find_backup(store, choice, warn)
        checked = await verify(BackupLoader(store), root, point, None)
        problems = [f"cannot restore {problem}" for problem in checked.problems]
        return PointRestore(store.url, root, point, now_ms()), problems
    finally:
        await store.close()


def _report(
    invocation: Invocation,
    restore: PointRestore,
    plan: ClusterImport,
    folder: Path,
    problems: list[str],
    choice_warnings: list[str],
) -> None:
    output, point = invocation.output, restore.point
    topics = [topic for topic in plan.original.topics.values() if not topic.internal]
    live = [topic for topic in point.topics if topic.deleted_ms is None]
    size_bytes = sum(partition.size_bytes for topic in live for partition in topic.partitions)
    output.note(
        f"the backup was taken at {format_timestamp(point.cut_ms)}, and has "
        f"{format_size(size_bytes)} in {counted(len(topics), 'topic')}"
    )
    warnings = [*problems, *plan.warnings(), *choice_warnings]
    if any(is_tiered(topic.configs) for topic in topics):
        warnings.append(
            "the original had an archive: start with `-X archive.url=URL`, or all archived records "
            "are copied to the local disk"
        )
    for warning in warnings:
        output.warn(warning)
    output.note(
        f"would prepare {folder}"
        if invocation.dry_run
        else f"now {_next_step(folder, plan.was_secured)}, and keep the backup until "
        "`millstream restore status` says that the cluster has its own"
    )
    output.show(
        {
            "backup": restore.root,
            "timeMs": point.cut_ms,
            "topics": sorted(topic.name for topic in topics),
            "sizeBytes": size_bytes,
            "warnings": warnings,
        }
    )
    if problems:
        raise CommandError("the backup is incomplete: `millstream backup verify` checks all of it")
