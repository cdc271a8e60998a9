"""The options that all inputs of ``ship`` share."""

import os
import re
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import tzinfo
from itertools import chain
from pathlib import Path

from millstream.record.reserved_headers import SPLIT_HEADER
from millstream.shared.state_folder import state_folder
from millstream.shared.units.times import local_zone
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.logs.entries.encodings import encoding_named
from millstream_server.logs.formats.time_zones import zone_named

_FIELD_NAME = re.compile(r"\w[\w./-]*")
_NEXT_FIELD = re.compile(rf", *(?={_FIELD_NAME.pattern}=)")
# Every record repeats them, in the space that the largest entry leaves.
_FIELDS_BYTES_MAX = 4096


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
    # The headers of --field.
    fields: tuple[tuple[str, bytes], ...] = ()
    # None if the input determines the encoding.
    encoding: str | None = None


def parse_fields(pairs: Iterable[str]) -> tuple[tuple[str, bytes], ...]:
    """Return the headers for the values of --field. Raises UsageError."""
    fields: dict[str, bytes] = {}
    for pair in chain.from_iterable(map(_NEXT_FIELD.split, pairs)):
        name, _, value = pair.partition("=")
        if not (value and _FIELD_NAME.fullmatch(name)):
            raise UsageError(f"--field takes NAME=VALUE, such as env=prod, not {pair!r}")
        if name in ("service", "host"):
            raise UsageError(f"use --{name} instead of --field {name}=")
        if name in ("file", "stream", SPLIT_HEADER):
            raise UsageError(f"ship sets the field {name} itself: choose another name for --field")
        if name in fields:
            raise UsageError(f"--field {name} is given twice")
        fields[name] = value.encode(errors="replace")
    if sum(len(name.encode()) + len(value) for name, value in fields.items()) > _FIELDS_BYTES_MAX:
        raise UsageError(f"all --field options together have at most {_FIELDS_BYTES_MAX} bytes")
    return tuple(fields.items())


def parse_encoding(name: str | None) -> str | None:
    """Return the encoding of --encoding. Raises UsageError."""
    try:
        return None if name is None else encoding_named(name)
    except ValueError as error:
        raise UsageError(f"--encoding {error}") from None


def parse_zone(name: str | None) -> tzinfo:
    """Return the zone of --timezone, or this machine's zone for None. Raises UsageError."""
    if name is None or name == "local":
        return local_zone()
    try:
        return zone_named(name)
    except ValueError as error:
        raise UsageError(f"--timezone {error}") from None


def default_state_folder() -> Path:
    """Return the folder for positions and spools."""
    return state_folder(os.environ) / "ship"
