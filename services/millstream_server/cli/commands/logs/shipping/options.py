"""The options that all inputs of ``ship`` share."""

import os
from dataclasses import dataclass
from datetime import UTC, datetime, tzinfo
from pathlib import Path
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from millstream_server.cli.invocation.failures import UsageError
from millstream_server.runtime.text.time_zones import zone_named


@dataclass(frozen=True)
class ShipOptions:
    """Where entries go, and how they are labelled."""

    topic: str
    # None if the input determines the service.
    service: str | None
    host: str
    # The zone of times that state none.
    zone: tzinfo
    # May not exist yet.
    state_folder: Path


def parse_zone(name: str | None) -> tzinfo:
    """Return the zone of --timezone, or this machine's zone for None. Raises UsageError."""
    if name is None or name == "local":
        return _local_zone()
    try:
        return zone_named(name)
    except ValueError as error:
        raise UsageError(f"--timezone {error}") from None


def default_state_folder() -> Path:
    """Return the folder for positions and spools, following the XDG base directories."""
    base = os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state")
    return Path(base, "millstream", "ship")


def _local_zone() -> tzinfo:
    """Return the zone with its DST rules, or else its current offset."""
    name = os.environ.get("TZ", "/etc/localtime").removeprefix(":")
    try:
        if not os.path.isabs(name):
            return ZoneInfo(name)
        with open(name, "rb") as file:
            return ZoneInfo.from_file(file)
    except (ZoneInfoNotFoundError, ValueError, OSError):
        return datetime.now(UTC).astimezone().tzinfo or UTC
