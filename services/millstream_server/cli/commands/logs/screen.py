"""Writes the results of a search to stdout, and its notes and its progress bar to stderr."""

import os
import select
import stat
from collections.abc import Iterable
from contextlib import suppress
from time import monotonic
from typing import TYPE_CHECKING, TextIO

from millstream_server.cli.commands.logs.rendering.notes import progress_row
from millstream_server.cli.commands.logs.rendering.terminal_text import (
    DIM,
    YELLOW,
    Fragment,
    painted,
)
from millstream_server.cli.invocation.output import Output
from millstream_server.cli.invocation.wrapping import terminal_width, wrapped_for
from millstream_server.runtime.text.control_characters import visible

if TYPE_CHECKING:
    from millstream import SearchProgress

# A search that finishes within this time shows no progress bar.
_PROGRESS_DELAY_S = 0.5
_ERASE_ROW = "\r\x1b[K"


class Screen:
    """The two output streams of one command."""

    def __init__(self, output: Output) -> None:
        self._output = output
        self.is_terminal = output.stdout.isatty()
        self._has_bar = False
        self._may_show_bar = _is_capable(output.stderr) and not output.quiet
        self._written_s = monotonic()
        self._is_pipe = False
        with suppress(OSError):
            self._is_pipe = stat.S_ISFIFO(os.fstat(output.stdout.fileno()).st_mode)

    @property
    def width(self) -> int:
        """The current width of stdout. Rows are not wrapped in a pipe or a file."""
        return terminal_width(self._output.stdout)

    @property
    def error_width(self) -> int:
        """The current width of stderr."""
        return terminal_width(self._output.stderr)

    def write(self, data: bytes) -> None:
        """Write bytes to stdout immediately."""
        if not data:
            return
        if self.is_terminal or self._is_pipe:
            self.erase_progress()
            self._written_s = monotonic()
        # The reader of a pipe, such as jq or less, now uses the terminal.
        self._may_show_bar &= not self._is_pipe
        self._output.bytes.write(data)
        self._output.bytes.flush()

    def write_rows(self, rows: Iterable[Iterable[Fragment]]) -> None:
        """Write styled rows to stdout."""
        stdout = self._output.stdout
        color = self._output.color and (_is_capable(stdout) or bool(os.environ.get("FORCE_COLOR")))
        text = "".join([f"{painted(row, color)}\n" for row in rows])
        self.write(text.encode(stdout.encoding, "replace"))

    def note(self, text: str) -> None:
        """Print a line on stderr, unless ``-q`` is set."""
        if not self._output.quiet:
            self._print(text, DIM)

    def hint(self, text: str) -> None:
        """Print advice about the query on stderr, unless ``-q`` is set."""
        if not self._output.quiet:
            self._print(f"Hint: {text}", YELLOW)

    def warn(self, text: str) -> None:
        """Print a line on stderr, even if ``-q`` is set."""
        self._print(f"millstream: {text}", YELLOW)

    def show_progress(self, progress: "SearchProgress", hits: int) -> None:
        """Draw the progress bar, if the search has printed nothing for a while."""
        if self._may_show_bar and monotonic() - self._written_s >= _PROGRESS_DELAY_S:
            row = painted(progress_row(progress, hits, self.error_width), self._output.color)
            self._has_bar = True
            print(_ERASE_ROW + row, end="", file=self._output.stderr, flush=True)

    def erase_progress(self) -> None:
        """Remove the progress bar."""
        if self._has_bar:
            self._has_bar = False
            print(_ERASE_ROW, end="", file=self._output.stderr, flush=True)

    def check_reader(self) -> None:
        """Raise BrokenPipeError if the reader of the pipe has exited. Otherwise, a search would
        continue until its next hit."""
        if self._is_pipe:
            poll = select.poll()
            poll.register(self._output.stdout, select.POLLOUT)
            # Linux reports a closed pipe as an error, and macOS as a hangup.
            if any(events & (select.POLLERR | select.POLLHUP) for _, events in poll.poll(0)):
                raise BrokenPipeError

    def _print(self, text: str, style: str) -> None:
        self.erase_progress()
        stderr = self._output.stderr
        text = wrapped_for(stderr, visible(text))
        line = painted([Fragment(text, style)], self._output.color and _is_capable(stderr))
        print(line, file=stderr, flush=True)


def _is_capable(stream: TextIO) -> bool:
    return stream.isatty() and os.environ.get("TERM") != "dumb"
