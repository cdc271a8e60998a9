"""Finds the files that match the patterns, and the rotated files next to them."""

import glob
import os
import stat
from collections import defaultdict
from collections.abc import Collection, Iterator
from contextlib import suppress
from functools import cache
from typing import NamedTuple

from millstream_server.cli.ship.files.names import live_name, rotation_number
from millstream_server.cli.ship.files.report import Report


class Match(NamedTuple):
    """How the user named a file."""

    pattern: str
    # May be a symbolic link.
    name: str


class File(NamedTuple):
    """A regular file. ``match`` is None if no pattern names it."""

    path: str
    status: os.stat_result
    match: Match | None


class Listing:
    """The file system at one moment. Paths are absolute, and have no symbolic links."""

    def __init__(self, patterns: Collection[str], excluded_prefix: str, report: Report) -> None:
        #: The patterns that match no file.
        self.unmatched = set(patterns)
        #: The matching files, by the path of their live file and then their own path.
        self.matches: dict[str, dict[str, Match]] = defaultdict(dict)
        self._report = report
        self._folders: dict[str, dict[str, list[str]]] = {}
        self._statuses: dict[str, os.stat_result | None] = {}
        self._inodes: dict[str, dict[int, File]] = {}
        real_folder = cache(os.path.realpath)
        for pattern in patterns:
            for name in self._expand(pattern):
                folder, base = os.path.split(
                    os.path.realpath(name) if os.path.islink(name) else name
                )
                folder = real_folder(folder)
                path = os.path.join(folder, base)
                if self._status(path) and not path.startswith(excluded_prefix):
                    self.unmatched.discard(pattern)
                    live_path = os.path.join(folder, live_name(base))
                    self.matches[live_path].setdefault(path, Match(pattern, name))

    def files_of(self, live_path: str) -> list[File]:
        """Return a live file and its rotated files, oldest first."""
        folder, name = os.path.split(live_path)
        matches = self.matches.get(live_path, {})
        files = [
            File(path, status, matches.get(path))
            for path in {*matches, *self._list(folder).get(name, ())}
            if (status := self._status(path))
        ]
        return sorted(files, key=lambda file: age_order(file.path, live_path))

    def find(self, folder: str, inode: int) -> File | None:
        """Return the folder's file with this inode, whatever its name is."""
        if folder not in self._inodes:
            self._inodes[folder] = {
                status.st_ino: File(path, status, None)
                for paths in self._list(folder).values()
                for path in paths
                if (status := self._status(path))
            }
        return self._inodes[folder].get(inode)

    def find_below(self, live_path: str, inode: int) -> File | None:
        """Return a file that was rotated into a subfolder, as by logrotate's ``olddir``."""
        folder, name = os.path.split(live_path)
        for subfolder in glob.iglob(os.path.join(glob.escape(folder), "*", "")):
            for path in self._list(os.path.realpath(subfolder)).get(name, ()):
                is_rotated = os.path.basename(path) != name
                if is_rotated and (status := self._status(path)) and status.st_ino == inode:
                    return File(path, status, None)
        return None

    def _expand(self, pattern: str) -> Iterator[str]:
        if os.path.isdir(pattern):
            pattern = os.path.join(glob.escape(pattern), "**", "*")
        elif os.path.lexists(pattern):  # A name may contain brackets.
            yield pattern
            return
        yield from sorted(glob.iglob(pattern, recursive=True))
        # glob skips unreadable folders silently.
        while pattern != (parent := os.path.dirname(pattern)):
            needed = os.X_OK | (os.R_OK if glob.has_magic(os.path.basename(pattern)) else 0)
            for folder in glob.iglob(parent, recursive=True):
                if not os.access(folder, needed) and os.path.isdir(folder):
                    self._check_folder(folder)
            pattern = parent

    def _check_folder(self, folder: str) -> None:
        """Try the folder, because ``access`` ignores the capabilities of a service."""
        try:
            os.scandir(os.path.join(folder, ".")).close()
        except PermissionError as error:
            self._report.fail(f"cannot read the folder {folder}: {error.strerror}")

    def _list(self, folder: str) -> dict[str, list[str]]:
        if folder not in self._folders:
            by_live_name = self._folders[folder] = defaultdict(list)
            with suppress(OSError):  # _expand reports it.
                for name in os.listdir(folder):
                    by_live_name[live_name(name)].append(os.path.join(folder, name))
        return self._folders[folder]

    def _status(self, path: str) -> os.stat_result | None:
        if path not in self._statuses:
            self._statuses[path] = None
            try:
                if stat.S_ISREG((status := os.lstat(path)).st_mode):
                    self._statuses[path] = status
            except FileNotFoundError:
                pass
            except OSError as error:
                self._report.fail(f"cannot read {path}: {error.strerror}")
        return self._statuses[path]


def age_order(path: str, live_path: str) -> tuple[bool, int, str]:
    """Return a key that sorts the files of one log from the oldest to the live one."""
    return path == live_path, -rotation_number(path), path
