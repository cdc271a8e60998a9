"""Derives a log file's service and pod from its path, or from its Docker container."""

import json
import re
from pathlib import Path, PurePath

from millstream_server.shipper.delivery.report import ShipReport
from millstream_server.shipper.files.names import live_name

_EXTENSION = re.compile(r"(?<=.)(?:[._]log|\.(?:txt|out|err|jsonl?|ndjson|csv))+$")
# These words describe a log, not the program that writes it.
_KINDS = "access|errors?|err|out|output|stdout|stderr|debug|info|slow|current|latest|logs?"
_KIND = re.compile(rf"{_KINDS}|production|development|[-_\d]+", re.IGNORECASE)
_KIND_SUFFIX = re.compile(rf"(?<=.)[-._](?:{_KINDS})$")
_COMMON_FOLDERS = {"/", "log", "logs", "var", "tmp", "storage", "old", "archive"}
# Folders in /var/log that hold the logs of other programs.
_SHARED_FOLDERS = {"supervisor", "containers", "apps", "remote", "old", "archive"}
# The kubelet's files, and the links to them in /var/log/containers.
_POD_LOG = re.compile(
    r"/pods/(?P<namespace>[^/_]+)_(?P<pod>[^/_]+)_[^/]+/(?P<container>[^/]+)/\d+\.log[^/]*$"
)
_POD_LINK = re.compile(
    r"/(?P<pod>[^/_]+)_(?P<namespace>[^/_]+)_(?P<container>[^/]+)-[0-9a-f]{64}\.log[^/]*$"
)
_DOCKER_LOG = re.compile(r"([0-9a-f]{12})[0-9a-f]*-json\.log")


def container_name(path: str, report: ShipReport) -> str | None:
    """Return the container's name or its short ID, or None if this is not a container's log."""
    match = _DOCKER_LOG.match(Path(path).name)
    if match is None:
        return None
    config = Path(path).with_name("config.v2.json")
    try:
        return str(json.loads(config.read_bytes())["Name"]).lstrip("/") or match[1]
    except OSError, ValueError, KeyError, TypeError:
        report.note(f"cannot read the name of container {match[1]} from {config}")
        return match[1]


def pod_fields(path: str) -> dict[str, str]:
    """Return ``namespace``, ``pod`` and ``container`` for a log of Kubernetes, or else nothing."""
    match = _POD_LOG.search(path) or _POD_LINK.search(path)
    return match.groupdict() if match else {}


def service_of_path(path: str) -> str:
    """Return the service that an absolute path suggests."""
    live = PurePath(path).with_name(live_name(PurePath(path).name))
    if pod := pod_fields(path):
        return pod["container"]
    stem = _EXTENSION.sub("", live.name)
    folder = live.parent.name
    if live.parts[-4:-2] == ("var", "log") and folder not in _SHARED_FOLDERS:
        return folder
    if stem.startswith(f"{folder}-"):  # redis/redis-server.log
        return folder or stem
    if _KIND.fullmatch(stem):
        return next((name for name in live.parts[-2::-1] if name not in _COMMON_FOLDERS), stem)
    return _KIND_SUFFIX.sub("", stem)
