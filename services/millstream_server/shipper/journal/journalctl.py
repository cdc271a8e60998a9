"""Runs journalctl, and reads its output without blocking."""

import os
import re
import selectors
import subprocess
from itertools import takewhile
from time import monotonic
from typing import NamedTuple

from millstream_server.cli.invocation.failures import CommandError
from millstream_server.shipper.journal.cursors import NO_BOOT, Cursor, parse_cursor
from millstream_server.shipper.journal.entries import cursor_in
from millstream_server.shipper.journal.printed_lines import PrintedLines

# Without --merge, --follow skips the earlier boots, even after a cursor.
_COMMAND = ("journalctl", "--merge", "--no-pager")
# Without --all, a field above 4 kB is null, which bounds the output of a lookup.
_JSON = "--output=json"
_VARIABLES = {"LC_ALL": "C", "SYSTEMD_COLORS": "0", "SYSTEMD_LOG_LEVEL": "info"}
_PERMISSION_HINTS = ("insufficient permissions", "not seeing messages from")
_LOOKUP_S = 60
_READ_BYTES = 256 * 1024
_END_OF_TIME_US = 2**54
_BOOT = re.compile(r"^[0-9a-f]{32}$", re.MULTILINE)
_HEADER_FIELD = re.compile(r"^([^:\n]+): (\w+)", re.MULTILINE)
_JOURNALD_FILE = re.compile(r".*/(?:system|user-\d+)(?:@[^/\n]*)?\.journal~?\n")
# Only this format omits the boot of an entry that lacks the field.
_SCAN = ("--output=verbose", "--output-fields=_BOOT_ID")
_SCANNED = re.compile(r"^\S.* \[(s=[^]]+)\]$(\n +_BOOT_ID=)?", re.MULTILINE)


class ScannedEntry(NamedTuple):
    """An entry, and whether it has the field ``_BOOT_ID``."""

    cursor: Cursor
    has_boot: bool


class JournalFile(NamedTuple):
    """The header of one file of the journal."""

    file_id: str
    sequence: str
    first_number: int
    last_number: int
    last_boot: str
    # False if journald has written the file, so that all entries have the field _BOOT_ID.
    is_imported: bool

    def holds(self, cursor: Cursor) -> bool:
        """Return True if an entry is within the numbers of this file."""
        is_within = self.first_number <= cursor.number <= self.last_number
        return is_within and cursor.sequence == self.sequence

    def overlaps(self, numbers: range) -> bool:
        """Return True if this file may have an entry with one of some numbers."""
        return self.first_number < numbers.stop and numbers.start <= self.last_number


def check_access() -> None:
    """Raise CommandError unless this user can read a journal, and all of it."""
    # With JSON, journalctl omits its hints.
    _, message = _run("--lines=0")
    if "No journal files" in message:
        raise CommandError("journalctl found no journal files: check that systemd-journald runs")


def files() -> set[JournalFile]:
    """Return the files that have entries. Raises CommandError."""
    output, _ = _run("--header")
    headers = re.split("(?im)^File path: ", output.decode(errors="replace"))[1:]
    try:
        return {file for file in map(_parse_header, headers) if file.first_number}
    except (KeyError, ValueError) as error:
        raise CommandError(f"cannot parse the output of journalctl --header ({error!r})") from None


def boots() -> set[str]:
    """Return the ids of the boots that have entries. Raises CommandError."""
    output, _ = _run("--field=_BOOT_ID")
    return set(_BOOT.findall(output.decode(errors="replace")))


def last_cursor(boot: str) -> Cursor | None:
    """Return the newest entry of a boot. Raises CommandError."""
    return _look_up(f"_BOOT_ID={boot}")


def cursor_at(cursor: Cursor) -> Cursor | None:
    """Return an entry, or else the next one of its boot. Raises CommandError."""
    return _look_up(_seek_in_boot(cursor), f"_BOOT_ID={cursor.boot}")


def has_number(sequence: str, number: int) -> bool:
    """Return True if any boot has the entry with a number. Raises CommandError."""
    found = numbered(sequence, number)
    return found is not None and found.number == number


def numbered(sequence: str, number: int) -> Cursor | None:
    """Return the entry with a number, or else the next one of its sequence. Raises CommandError."""
    found = _look_up(_seek_number(sequence, number))
    return found if found and found.sequence == sequence else None


def scan(sequence: str, number: int, count: int) -> list[ScannedEntry]:
    """Return up to ``count`` entries of a sequence, from a number on. Raises CommandError."""
    output, _ = _run(*_SCAN, _seek_number(sequence, number), f"--lines={count}")
    found = _SCANNED.findall(output.decode(errors="replace"))
    entries = (ScannedEntry(parse_cursor(text), bool(boot)) for text, boot in found)
    return list(takewhile(lambda entry: entry.cursor.sequence == sequence, entries))


def cursor_before(cursor: Cursor, boot: str) -> Cursor | None:
    """Return the last entry of another boot that precedes an entry. Raises CommandError."""
    return _look_up(f"--cursor={cursor.text}", "--reverse", f"_BOOT_ID={boot}")


def stream_of_boot(boot: str, cursor: Cursor | None, *, follow: bool) -> "JournalStream":
    """Print the entries of one boot from a cursor on, or all of them. Raises CommandError."""
    # --after-cursor would skip another entry if the cursor's own was removed.
    options = [_seek_in_boot(cursor)] if cursor else []
    options += ["--follow", "--no-tail"] if follow else []
    return JournalStream(*options, f"_BOOT_ID={boot}")


def stream_of_numbers(sequence: str, numbers: range) -> "JournalStream":
    """Print some entries of a sequence. Those of any file that grows meanwhile may appear among
    them. Raises CommandError."""
    return JournalStream(_seek_number(sequence, numbers.start), f"--lines={len(numbers)}")


class JournalStream:
    """A journalctl that prints entries."""

    def __init__(self, *options: str) -> None:
        """Raises CommandError."""
        self.follows = "--follow" in options
        self._process = _start(_JSON, "--all", *options)
        self._selector = selectors.DefaultSelector()
        self._output = PrintedLines()
        self._errors = bytearray()
        assert self._process.stdout is not None
        assert self._process.stderr is not None
        self._selector.register(self._process.stdout, selectors.EVENT_READ, self._output)
        self._selector.register(self._process.stderr, selectors.EVENT_READ)

    @property
    def has_exited(self) -> bool:
        """True once all output was read, and the program has exited."""
        return not self._selector.get_map() and self._process.wait() is not None

    def check_exit(self) -> None:
        """Raise CommandError unless the program has exited after its last entry."""
        code = self._process.returncode
        if code < 0:
            raise CommandError(f"journalctl was killed by signal {-code}")
        if code or self.follows:
            raise CommandError(f"journalctl exited with code {code}")

    def read(self, timeout_s: float) -> tuple[list[bytes], list[str]]:
        """Return the new whole lines of stdout and of stderr, collecting them for ``timeout_s``."""
        deadline_s = monotonic() + timeout_s
        lines: list[bytes] = []
        read_bytes = 0
        while self._selector.get_map() and read_bytes < _READ_BYTES:
            ready = self._selector.select(max(0.0, deadline_s - monotonic()))
            if not ready:
                break
            for key, _ in ready:
                if not (data := os.read(key.fd, _READ_BYTES)):
                    self._selector.unregister(key.fileobj)
                elif key.data is self._output:
                    lines += self._output.feed(data)
                    read_bytes += len(data)
                else:
                    self._errors += data
        *messages, self._errors = self._errors.split(b"\n")
        return lines, [message.decode(errors="replace") for message in messages]

    @property
    def is_inside_entry(self) -> bool:
        """True if only a part of a line was read."""
        return self._output.is_inside_line

    @property
    def has_truncated(self) -> bool:
        """True if a binary value was truncated."""
        return self._output.has_truncated

    def close(self) -> None:
        """Stop the program."""
        self._selector.close()
        with self._process:
            self._process.kill()


def _seek_in_boot(cursor: Cursor) -> str:
    """In a file without a later uptime, journalctl seeks the cursor's time instead. After the clock
    was set back, that would find earlier entries, so the option has a time that no entry has."""
    text = cursor.text.replace(f";t={cursor.time_us:x};", f";t={_END_OF_TIME_US:x};")
    return f"--cursor={text}"


def _seek_number(sequence: str, number: int) -> str:
    """No entry has this time, so journalctl finds nothing in the files of other sequences."""
    return f"--cursor=s={sequence};i={number:x};t={_END_OF_TIME_US:x}"


def _parse_header(text: str) -> JournalFile:
    """Raises KeyError or ValueError."""
    # The capitals differ between the versions of systemd.
    fields = dict(_HEADER_FIELD.findall(text.lower()))
    return JournalFile(
        fields["file id"],
        fields["sequential number id"],
        int(fields["head sequential number"]),
        int(fields["tail sequential number"]),
        fields["boot id"],
        fields["boot id"] == NO_BOOT or not _JOURNALD_FILE.match(text),
    )


def _look_up(*options: str) -> Cursor | None:
    output, _ = _run(_JSON, *options, "--lines=1")
    try:
        return cursor_in(output.partition(b"\n")[0]) if output else None
    except ValueError as error:
        raise CommandError(f"cannot parse the output of journalctl ({error})") from None


def _run(*options: str) -> tuple[bytes, str]:
    """Return the output and the messages of journalctl. Raises CommandError."""
    with _start(*options) as process:
        try:
            output, errors = process.communicate(timeout=_LOOKUP_S)
        except subprocess.TimeoutExpired:
            process.kill()
            raise CommandError(f"journalctl did not respond within {_LOOKUP_S} s") from None
    message = " ".join(errors.decode(errors="replace").split())
    # With only some of the journal's files, the cursor would pass the entries of the others.
    if any(hint in message for hint in _PERMISSION_HINTS):
        raise CommandError(
            "this user cannot read the whole journal: run ship as root, or add the user to the "
            "group systemd-journal"
        )
    if process.returncode:
        raise CommandError(f"journalctl failed with exit code {process.returncode}: {message}")
    return output, message


def _start(*options: str) -> subprocess.Popen[bytes]:
    try:
        return subprocess.Popen(
            [*_COMMAND, *options],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env=os.environ | _VARIABLES,
            start_new_session=True,  # Ctrl-C must reach only ship.
        )
    except OSError as error:
        raise CommandError(
            f"cannot run journalctl ({error.strerror}): --journal needs that program of systemd "
            "on the PATH"
        ) from None
