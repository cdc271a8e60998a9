"""The folder that keeps the files of a corrupt log. Only an operator removes it."""

from collections.abc import Iterable
from contextlib import closing, suppress

from millstream_server.runtime.system.interfaces import Files
from millstream_server.storage.model.health import is_temporary

DAMAGED_SUFFIX = ".damaged"
_COPY_BYTES = 1024 * 1024


def unused_path(files: Files, log_folder: str, suffix: str) -> str:
    """Return a new path next to a log's folder."""
    number = 0
    while files.exists(path := f"{log_folder}.{number}{suffix}"):
        number += 1
    return path


def measure_damaged_folders(files: Files, log_directory: str) -> dict[str, int]:
    """Return the size of each ``*.damaged`` folder, by path. Blocks, and raises OSError."""
    sizes = {}
    for name in files.list_directory(log_directory):
        if name.endswith(DAMAGED_SUFFIX):
            folder = f"{log_directory}/{name}"
            sizes[folder] = 0
            with suppress(OSError):  # An operator may be deleting the folder.
                for inner in files.list_directory(folder):
                    sizes[folder] += _size_of(files, f"{folder}/{inner}")
    return sizes


def _size_of(files: Files, path: str) -> int:
    """The files of a corrupt log may be unreadable."""
    with suppress(OSError), closing(files.open(path, read_only=True)) as file:
        return file.size()
    return 0


class DamagedFolder:
    """Durably keeps the files that the truncation of a corrupt log removes or shortens. The methods
    skip missing files, and raise OSError."""

    def __init__(self, files: Files, log_folder: str) -> None:
        self._files = files
        self._log_folder = log_folder
        # Empty until the first file needs the folder.
        self.path = ""

    def move(self, paths: Iterable[str]) -> None:
        """Move files out of the log's folder, which the caller then syncs."""
        for path in filter(self._files.exists, paths):
            self._files.rename(path, self._target(path))
        if self.path:
            self._files.sync_directory(self.path)

    def copy(self, path: str) -> None:
        """Copy a file if the disk has space for it. A full disk must not keep the log offline."""
        if not self._files.exists(path):
            return
        target = self._target(path)
        try:
            with (
                closing(self._files.open(path, read_only=True)) as source,
                closing(self._files.open(target, create=True)) as copy,
            ):
                for position in range(0, source.size(), _COPY_BYTES):
                    copy.write(position, [source.read(position, _COPY_BYTES)])
                copy.sync()
        except OSError as error:
            if not is_temporary(error):
                raise
            with suppress(FileNotFoundError):
                self._files.remove(target)
        self._files.sync_directory(self.path)

    def _target(self, path: str) -> str:
        if not self.path:
            self.path = unused_path(self._files, self._log_folder, DAMAGED_SUFFIX)
            self._files.make_directory(self.path)
            self._files.sync_directory(self.path.rpartition("/")[0])
        return f"{self.path}/{path.rpartition('/')[2]}"
