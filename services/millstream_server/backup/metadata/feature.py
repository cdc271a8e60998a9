"""Connects the import of backups to a controller, and loads its code only for a restore."""

from functools import cache
from typing import TYPE_CHECKING

from millstream_server.metadata.config import MetadataConfig
from millstream_server.metadata.controller import Controller
from millstream_server.runtime.system.interfaces import Clock

if TYPE_CHECKING:
    from millstream_server.archive.store.interface import ObjectStore
    from millstream_server.backup.metadata.backup_import import BackupImport


def attach_backup_import(
    controller: Controller, config: MetadataConfig, clock: Clock, store: "ObjectStore | None" = None
) -> None:
    """Let a controller that has not started import the backup that any node's ``restore.from``
    names. ``store`` replaces the store of that URL."""

    @cache
    def importer() -> "BackupImport":
        from millstream_server.backup.metadata.backup_import import BackupImport

        return BackupImport(controller, config, clock, store)

    controller.import_backup = lambda request: importer().request(request)
    if config.restore.url:
        importer()
