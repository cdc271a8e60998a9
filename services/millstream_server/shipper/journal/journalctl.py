"""Runs journalctl, and reads its output without blocking."""

import os
import selectors
import subprocess
from time import monotonic

from millstream_server.cli.invocation.failures import CommandError
from millstream_server.shipper.journal.entries import parse_cursor
from millstream_server.shipper.journal.printed_lines import PrintedLines

# Without --merge, --follow skips the earlier boots, even after a cursor.
_COMMAND = ("journalctl", "--merge", "--no-pager")
# Without --all, a field above 4 kB is null, which bounds the output of a lookup.
_JSON = "--output=json"
_VARIABLES = {"LC_ALL": "C", "SYSTEMD_COLORS": "0", "SYSTEMD_LOG_LEVEL": "info"}
_PERMISSION_HINTS = ("insufficient permissions", "not seeing messages from")
_LOOKUP_S = 60
_READ_BYTES = 256 * 1024


class InvalidCursorError(CommandError):
    """journalctl has rejected a cursor."""


def check_access() -> None:
    """Raise CommandError unless this user can read a journal, and all of it."""
    # With JSON, journalctl omits its hints.
    _, message = _run("--lines=0")
    if "No journal files" in message:
        raise CommandError("journalctl found no journal files: check that systemd-journald runs")


def last_cursor() -> str:
    """Return the cursor of the newest entry, or "" if there is none. Raises CommandError."""
    return _look_up()


def last_cursor_of_boot(boot: str) -> str:
    """Like ``last_cursor``, for the entries of one boot."""
    return _look_up(f"_BOOT_ID={boot}")


def cursor_at(cursor: str) -> str:
    """Return the cursor of an entry, or else of the next one, or else "". Raises CommandError."""
    return _look_up(f"--cursor={cursor}")


class JournalStream:
    """A journalctl that prints the entries from a cursor on, or all entries for an empty one."""

    def __init__(self, cursor: str, *, follow: bool) -> None:
        """Raises CommandError."""
        # --after-cursor would skip another entry if the cursor's own was removed.
        options = [f"--cursor={cursor}"] if cursor else []
        options += ["--follow", "--no-tail"] if follow else []
        self._process = _start(_JSON, "--all", *options)
        self._selector = selectors.DefaultSelector()
        self._output = PrintedLines()
        self._errors = bytearray()
        assert self._process.stdout is not None
        assert self._process.stderr is not None
        self._selector.register(self._process.stdout, selectors.EVENT_READ, self._output)
        self._selector.register(self._process.stderr, selectors.EVENT_READ)

    @property
    def exit_code(self) -> int | None:
        """None until all output was read. A signal gives a negative code."""
        return None if self._selector.get_map() else self._process.wait()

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


def _look_up(*options: str) -> str:
    output, _ = _run(_JSON, *options, "--lines=1")
    try:
        return parse_cursor(output.partition(b"\n")[0]) if output else ""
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
        error = InvalidCursorError if "seek to cursor" in message else CommandError
        raise error(f"journalctl failed with exit code {process.returncode}: {message}")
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
