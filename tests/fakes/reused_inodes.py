"""Inode numbers that are reused at the first opportunity, whatever the file system does."""

import itertools
import os

_real_fstat = os.fstat


class ReusedInodes:
    """Renumbers the files in some folders. It keeps them open, so their real inodes stay unique."""

    def __init__(self, folders, monkeypatch, *, is_reusing):
        self._folders = folders
        self._is_reusing = is_reusing
        self._descriptors = {}
        self._numbers = {}
        for name in ("stat", "lstat", "fstat"):
            monkeypatch.setattr(os, name, self._renumbered(getattr(os, name)))

    def number_new_files(self, open_numbers):
        """Give each new file the lowest number that no existing or open file has."""
        for path in sorted(path for folder in self._folders for path in folder.rglob("*.*")):
            descriptor = os.open(path, os.O_RDONLY)
            status = _real_fstat(descriptor)
            file_id = status.st_dev, status.st_ino
            if file_id in self._numbers:
                os.close(descriptor)
                continue
            used = {number for each, number in self._numbers.items() if self._is_reserved(each)}
            used |= open_numbers
            self._numbers[file_id] = next(n for n in itertools.count(2**40) if n not in used)
            self._descriptors[file_id] = descriptor

    def close(self):
        for descriptor in self._descriptors.values():
            os.close(descriptor)
        self._numbers.clear()

    def _is_reserved(self, file_id):
        return not self._is_reusing or _real_fstat(self._descriptors[file_id]).st_nlink > 0

    def _renumbered(self, function):
        def call(*arguments, **options):
            status = function(*arguments, **options)
            number = self._numbers.get((status.st_dev, status.st_ino))
            if number is None:
                return status
            _, (fields, named_fields) = status.__reduce__()
            return os.stat_result((fields[0], number, *fields[2:]), named_fields)

        return call
