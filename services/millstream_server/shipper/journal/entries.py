"""Converts the output of ``journalctl --output=json`` to the lines that are stored. No I/O.

A stored line keeps journalctl's format, in which the broker finds the time, level, host and
service, and parses the message like any other line. Binary values become text.
"""

import re
from collections.abc import Mapping
from typing import NamedTuple

import msgspec

from millstream.record.reserved_headers import SPLIT_HEADER
from millstream_server.logs.entries.split_ids import SplitIds
from millstream_server.logs.fields.levels import LEVEL, shown_level
from millstream_server.logs.fields.line_field import cached_field
from millstream_server.logs.fields.parsed_line import ParsedLine

#: The unit that ``millstream setup ship`` installs.
OWN_UNIT = "millstream-ship.service"
_TIME = "__REALTIME_TIMESTAMP"
_MESSAGE = "MESSAGE"
# A line has only one level and one service. journald sets the fields with a leading _ itself.
_SINGLE_VALUED = ("PRIORITY", "SYSLOG_IDENTIFIER", "CONTAINER_NAME")
# The boot, the monotonic time, the time and the hash of the entry. The other parts of a cursor
# change when journald moves the entry from /run to /var.
_LASTING_CURSOR_PARTS = ("b=", "m=", "t=", "x=")
_SEQUENCE_NUMBER = re.compile(r"\bi=([0-9a-f]+)")
_BOOT = re.compile(r"\bb=([0-9a-f]+)")
_UPTIME = re.compile(r"\bm=([0-9a-f]+)")
# The id of the sequence, and the boot.
_SEQUENCE_CURSOR_PARTS = ("s=", "b=")
_LABEL_CHARS_MAX = 255

# A binary value is a list of bytes, and a repeated field is a list of values.
_Value = str | list[int | str | list[int]]
_decode = msgspec.json.Decoder(dict[str, _Value]).decode


class _Address(msgspec.Struct, rename={"cursor": "__CURSOR"}):
    cursor: str


class JournalEntry(NamedTuple):
    """One entry of the journal."""

    cursor: str
    time_ms: int
    fields: Mapping[str, str | list[str]]

    def line(self) -> bytes:
        """Return the JSON that is stored, without a line ending."""
        return msgspec.json.encode(self.fields)

    def is_from_shipper(self, pid: int, started_ms: int) -> bool:
        """Return True for a message of ``ship``. Sending it could cause another, without end."""
        is_own_process = self.fields.get("_PID") == str(pid) and self.time_ms >= started_ms
        return is_own_process or self.fields.get("_SYSTEMD_UNIT") == OWN_UNIT


def parse_entry(printed: bytes) -> JournalEntry:
    """Return the entry of one line of journalctl. Raises ValueError."""
    try:
        values = _decode(printed)
        cursor = values["__CURSOR"]
        time = values[_TIME]
        if not (isinstance(cursor, str) and isinstance(time, str)):
            raise TypeError("the cursor and the time must be strings")
        # journalctl prints the fields in random order, which compresses badly.
        fields = {_TIME: time, _MESSAGE: ""} | {
            name: _text_or_texts(values[name]) for name in sorted(values) if name[:2] != "__"
        }
    except (msgspec.DecodeError, KeyError, TypeError) as error:
        raise ValueError(f"{type(error).__name__}: {error}") from None
    if isinstance(messages := fields[_MESSAGE], list):
        fields[_MESSAGE] = "\n".join(messages)
    for name in _SINGLE_VALUED:
        if isinstance(repeated := fields.get(name), list):
            fields[name] = repeated[0]
    return JournalEntry(cursor, int(time) // 1000, fields)


def parse_cursor(printed: bytes) -> str:
    """Return the cursor in one line of journalctl. Raises ValueError."""
    try:
        return msgspec.json.decode(printed, type=_Address).cursor
    except msgspec.DecodeError as error:
        raise ValueError(f"{type(error).__name__}: {error}") from None


def is_same_entry(cursor: str, other: str) -> bool:
    """Return True if two cursors name the same entry, possibly in different journal files."""
    return cursor == other or _share(_LASTING_CURSOR_PARTS, cursor, other)


def boot_of(cursor: str) -> str:
    """Return the id of the boot that wrote an entry, or "" if the cursor has none."""
    return found[1] if (found := _BOOT.search(cursor)) else ""


def uptime_of(cursor: str) -> int:
    """Return the microseconds from the boot to an entry, or 0 if the cursor has none."""
    return int(found[1], 16) if (found := _UPTIME.search(cursor)) else 0


def is_consecutive(cursor: str, following: str) -> bool:
    """Return True if the sequence numbers show that no entry was written between two others.

    False does not prove a gap: a sequence may restart at a boot, and the journals of other machines
    have their own. The sequence ids are ignored, because journald numbers the system's journal and
    those of the users with one counter, but can give them different ids.
    """
    return _distance(cursor, following) == 1


def has_hole(cursor: str, following: str) -> bool:
    """Return True if other entries were written between two entries of one boot and sequence."""
    return _distance(cursor, following) > 1 and _share(_SEQUENCE_CURSOR_PARTS, cursor, following)


def labels_of(entry: JournalEntry) -> dict[str, bytes]:
    """Return the headers for an entry that is split, because the JSON of a piece is incomplete."""
    line = ParsedLine("", None, entry.line(), ())
    texts = {name: cached_field(name).read(line).main_text for name in ("service", "host")}
    texts["level"] = shown_level(LEVEL.read(line))
    texts[SPLIT_HEADER] = SplitIds(entry.cursor).at(0)
    return {
        name: text[:_LABEL_CHARS_MAX].encode(errors="replace")
        for name, text in texts.items()
        if text
    }


def _text_or_texts(value: _Value) -> str | list[str]:
    if isinstance(value, str) or not value or isinstance(value[0], int):
        return _text(value)
    return list(map(_text, value))


def _text(value: object) -> str:
    """Bytes that are not UTF-8 become escapes such as ``\\xff``. Raises TypeError or ValueError."""
    if isinstance(value, str):
        return value
    if not isinstance(value, list):
        raise TypeError("a repeated field has a number")
    return bytes(value).decode("utf-8", "backslashreplace")


def _distance(cursor: str, following: str) -> int:
    """Return the difference of the sequence numbers, or 0 if a cursor has none."""
    first, second = (_SEQUENCE_NUMBER.search(each) for each in (cursor, following))
    return int(second[1], 16) - int(first[1], 16) if first and second else 0


def _share(prefixes: tuple[str, ...], *cursors: str) -> bool:
    """Return True if two cursors have the same parts with these prefixes, and at least one."""
    first, second = (
        [part for part in cursor.split(";") if part.startswith(prefixes)] for cursor in cursors
    )
    return bool(first) and first == second
