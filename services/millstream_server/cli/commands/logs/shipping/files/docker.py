"""Finds the name of the Docker container that a log file belongs to."""

import json
import re
from pathlib import Path

from millstream_server.cli.commands.logs.shipping.files.report import Report

_LOG_NAME = re.compile(r"([0-9a-f]{12})[0-9a-f]*-json\.log")


def container_name(path: str, report: Report) -> str | None:
    """Return the container's name or its short ID, or None if this is not a container's log."""
    match = _LOG_NAME.match(Path(path).name)
    if match is None:
        return None
    config = Path(path).with_name("config.v2.json")
    try:
        return str(json.loads(config.read_bytes())["Name"]).lstrip("/") or match[1]
    except (OSError, ValueError, KeyError, TypeError):
        report.note(f"cannot read the name of container {match[1]} from {config}")
        return match[1]
