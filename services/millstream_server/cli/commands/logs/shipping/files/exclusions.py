"""Decides which files ``--exclude`` leaves out."""

import fnmatch
import os
import re
from collections.abc import Iterable

from millstream_server.cli.commands.logs.shipping.files.names import live_path_of


class Exclusions:
    """A pattern without a slash is for the names of files. Any other is for the paths of files and
    folders, and its ``*`` also matches slashes. A file's rotated files are excluded with it."""

    def __init__(self, patterns: Iterable[str] = ()) -> None:
        self._names: list[re.Pattern[str]] = []
        self._paths: list[re.Pattern[str]] = []
        for pattern in patterns:
            if os.sep not in pattern:
                self._names.append(re.compile(fnmatch.translate(pattern)))
                continue
            path = os.path.normpath(os.path.expanduser(pattern))
            if not path.startswith("*"):
                path = os.path.abspath(path)
            for form in {path, path.replace("/**/", "/")}:
                self._paths += [re.compile(fnmatch.translate(form + end)) for end in ("", "/*")]

    def covers(self, *paths: str) -> bool:
        """True if any of a file's absolute paths is excluded."""
        if not (self._names or self._paths):
            return False
        return any(map(self._matches, {*paths, *map(live_path_of, paths)}))

    def _matches(self, path: str) -> bool:
        name = os.path.basename(path)
        return any(each.match(name) for each in self._names) or any(
            each.match(path) for each in self._paths
        )
