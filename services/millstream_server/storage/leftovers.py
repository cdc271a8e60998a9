"""Removes the files outside of the logs that may still have erased records.

These functions block, and raise OSError and StorageError.
"""

from collections.abc import Collection
from contextlib import suppress

from millstream_server.runtime.system.checkpoint import TEMPORARY_SUFFIX
from millstream_server.storage.directory import LogDirectory
from millstream_server.storage.log.deleted_records import stores_deleted_records
from millstream_server.storage.log.log import Log
from millstream_server.storage.log.segments import DELETED_SUFFIX
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.segment.names import (
    OUTLINE_SUFFIX,
    PARQUET_SUFFIX,
    SEARCH_INDEX_SUFFIX,
)
from millstream_server.storage.segment.segment import LOG_SUFFIX

_WITH_RECORDS = (LOG_SUFFIX, OUTLINE_SUFFIX, PARQUET_SUFFIX, SEARCH_INDEX_SUFFIX)


def set_aside_folders(
    directory: LogDirectory, topic_ids: Collection[bytes], suffix: str
) -> list[str]:
    """Return the folders of either the corrupt or the deleted logs of some topics."""
    return [
        f"{directory.path}/{name}"
        for name in sorted(directory.files.list_directory(directory.path))
        if name.endswith(suffix) and (key := _key_of(name)) and key.topic_id in topic_ids
    ]


def topics_with_deleted_records(
    directory: LogDirectory, topic_ids: Collection[bytes]
) -> set[bytes]:
    """Return those of some topics whose trimmed records or deleted logs are still on the disk."""
    folders = set_aside_folders(directory, topic_ids, DELETED_SUFFIX)
    keys = [_key_of(folder.rpartition("/")[2]) for folder in folders]
    logs = (log for log in directory.all_logs() if log.key.topic_id in topic_ids)
    keys += (log.key for log in logs if log.failure is None and stores_deleted_records(log))
    return {key.topic_id for key in keys if key}


def _key_of(folder_name: str) -> LogKey | None:
    return LogKey.of_folder(folder_name.partition(".")[0])


def remove_unused_files(log: Log) -> set[str]:
    """Remove the segment files that a failed removal has left in a log's folder. Return the
    temporary and deleted files, which others remove. Call this on the writer thread."""
    log.check()
    files = log.directory.files
    names = files.list_directory(log.path)
    with log.lock:  # The event loop may be rolling a segment.
        used = {path for segment in log.segments.all for path in segment.paths}
    pending = set()
    for name in names:
        path = f"{log.path}/{name}"
        if path in used or not any(suffix in name for suffix in _WITH_RECORDS):
            continue
        if name.endswith((TEMPORARY_SUFFIX, DELETED_SUFFIX)):
            pending.add(path)
        elif name.endswith(_WITH_RECORDS):
            with suppress(FileNotFoundError):
                files.remove(path)
    return pending
