"""Gives an access line in JSON the fields that an access line in text has.

``{"request":"GET /cart?id=7 HTTP/1.1","status":502}`` *implies* the method ``GET`` and the path
``/cart``. A member with one of these names always keeps its own value.
"""

import re
from collections.abc import Iterator, Set
from typing import Any

from millstream_server.logs.formats.rows import AccessFormat
from millstream_server.logs.formats.table import ACCESS_FORMATS, ALIASES

_TIME_KEYS = frozenset(("time", *ALIASES["time"]))
_STATUSES = frozenset((*range(100, 600), *map(str, range(100, 600))))
_REQUEST = re.compile(r"(?:(?P<method>[A-Z]++)\s(?:https?://[^\s/]++)?)?(?P<path>/[^\s?]*+)").match


def access_formats(keys: Set[str]) -> list[AccessFormat]:
    """Return the formats that an object with some of these keys may have."""
    return [
        row
        for row in ACCESS_FORMATS
        if row.codes.group in keys and not keys.isdisjoint(row.markers + row.request_keys)
    ]


def implied_fields(row: AccessFormat, members: dict[str, Any]) -> dict[str, Any] | None:
    """Return the fields that an object implies, or None if it does not have the format."""
    status = members.get(row.codes.group)
    if type(status) not in (str, int) or status not in _STATUSES:
        return None
    keys = members.keys()
    method, request = next(requests_in(row, members), (None, None))
    if request is None and keys.isdisjoint(row.markers):
        return None
    implied = {}
    if "status" not in keys:
        implied["status"] = status
    if "path" not in keys and request:
        implied["path"] = request["path"]
    if "method" not in keys and (method := method or _first(members, row.method_keys)):
        implied["method"] = method
    if (time := _first(members, row.time_keys)) and keys.isdisjoint(_TIME_KEYS):
        implied["time"] = time
    return implied


def requests_in(
    row: AccessFormat, members: dict[str, Any]
) -> Iterator[tuple[str | None, re.Match[str]]]:
    """Yield the method, and a match with the group ``path``, for each member with a request."""
    for key in row.request_keys:
        value = members.get(key)
        method = None
        if type(value) is dict:  # Caddy
            method = _first(value, ("method",))
            value = value.get("uri")
        if type(value) is str and (found := _REQUEST(value)):
            yield method or found["method"], found


def _first(members: dict[str, Any], keys: tuple[str, ...]) -> str | None:
    for key in keys:
        if isinstance(value := members.get(key), str) and value not in ("", "-"):
            return value
    return None
