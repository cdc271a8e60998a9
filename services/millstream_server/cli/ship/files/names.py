"""Interprets the paths of log files: their rotation, and the service that they belong to."""

import re
from functools import lru_cache
from pathlib import PurePath

_COMPRESSION = re.compile(r"(?<=.)\.(?:gz|zstd?|bz2|xz)$")
_DATE = r"[-._](?:19|20)\d\d[-._]?[01]\d[-._]?[0-3]\d(?:[-._T:\d]*\d)?"
_ROTATION = re.compile(
    rf"(?<=.)(?:{_DATE}|\.\d+|\.old|\.bak|(?<=\.log)[-_]\d+)$"
    rf"|(?<=.)(?:{_DATE}|(?<!\d)\.\d{{1,3}})(?=\.[a-z]+$)"
)
_EXTENSION = re.compile(r"(?<=.)(?:[._]log|\.(?:txt|out|err|jsonl?|ndjson|csv))+$")
# These words describe a log, not the program that writes it.
_KINDS = "access|errors?|err|out|output|stdout|stderr|debug|info|slow|current|latest|logs?"
_KIND = re.compile(rf"{_KINDS}|production|development|[-_\d]+", re.IGNORECASE)
_KIND_SUFFIX = re.compile(rf"(?<=.)[-._](?:{_KINDS})$")
_COMMON_FOLDERS = {"/", "log", "logs", "var", "tmp", "storage", "old", "archive"}
# Folders in /var/log that hold the logs of other programs.
_SHARED_FOLDERS = {"supervisor", "containers", "apps", "remote", "old", "archive"}
_KUBERNETES = re.compile(
    r"/pods/[^/_]+_[^/_]+_[^/]+/([^/]+)/\d+\.log$|/[^/_]+_[^/_]+_([^/]+)-[0-9a-f]{64}\.log$"
)


def without_compression(name: str) -> str:
    """Return a name or a path without a suffix such as ``.gz``."""
    return _COMPRESSION.sub("", name)


@lru_cache(maxsize=65_536)
def live_name(name: str) -> str:
    """Return the name that a file had before rotation: ``app.log`` for ``app.log.2.gz``."""
    name = without_compression(name)
    while (shorter := _ROTATION.sub("", name, count=1)) != name:
        name = shorter
    return name


def rotation_number(path: str) -> int:
    """Return N for ``app.log.N``, which is larger for older files, and otherwise 0."""
    match = re.search(r"\.(\d{1,4})$", without_compression(path))
    return int(match[1]) if match else 0


def service_of_path(path: str) -> str:
    """Return the service that an absolute path suggests."""
    live = PurePath(path).with_name(live_name(PurePath(path).name))
    if match := _KUBERNETES.search(str(live)):
        return match[1] or match[2]
    stem, folder = _EXTENSION.sub("", live.name), live.parent.name
    if live.parts[-4:-2] == ("var", "log") and folder not in _SHARED_FOLDERS:
        return folder
    if stem.startswith(f"{folder}-"):  # redis/redis-server.log
        return folder or stem
    if _KIND.fullmatch(stem):
        return next((name for name in live.parts[-2::-1] if name not in _COMMON_FOLDERS), stem)
    return _KIND_SUFFIX.sub("", stem)
