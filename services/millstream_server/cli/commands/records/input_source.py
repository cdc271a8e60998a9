"""The file or pipe from which ``produce`` reads."""

import codecs
import io
import os
import select
import stat
import sys
from collections.abc import Callable, Iterator
from typing import Any, BinaryIO

_WAIT_S = 0.25
# The UTF-32 marks come before the UTF-16 marks, because they begin with the same bytes.
_MARKS = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)


class InputSource(io.RawIOBase):
    """A file, or stdin for ``-``. It lets its reader do other work while no input arrives."""

    def __init__(self, file: io.FileIO) -> None:
        self._file = file
        found = os.fstat(file.fileno())
        #: None for a pipe or a terminal, whose input cannot be read again.
        self.size = found.st_size if stat.S_ISREG(found.st_mode) else None
        #: Called before each read, and repeatedly while the read waits.
        self.on_wait: Callable[[], None] = lambda: None
        self.is_pipe = self.size is None and not file.isatty()
        self.is_abandoned = False
        self._is_exhausted = False

    @classmethod
    def open(cls, path: str) -> "InputSource":
        """Open a path. Raises OSError."""
        return cls(io.FileIO(sys.stdin.fileno(), closefd=False) if path == "-" else io.FileIO(path))

    @property
    def has_writer(self) -> bool:
        """True while a program or a person may still add input."""
        if self.size is not None or self._is_exhausted:
            return False
        if sys.platform == "win32":
            return True
        poll = select.poll()
        poll.register(self._file, select.POLLIN)
        return not any(events & select.POLLHUP for _, events in poll.poll(0))

    def abandon(self) -> None:
        """Make reads return the end of the input. Any thread may call this."""
        self.is_abandoned = True

    def readinto(self, buffer: Any) -> int | None:
        """Call ``on_wait``, wait for input, and read it into the buffer."""
        self.on_wait()
        if self.size is None and sys.platform != "win32":  # Windows can only select sockets.
            while not (self.is_abandoned or select.select([self._file], [], [], _WAIT_S)[0]):
                self.on_wait()
        count = 0 if self.is_abandoned else self._file.readinto(buffer)
        self._is_exhausted = count == 0
        return count

    def readable(self) -> bool:
        """Return True, as ``io.BufferedReader`` requires."""
        return True

    def isatty(self) -> bool:
        """Return True if the input is a terminal."""
        return self._file.isatty()

    def close(self) -> None:
        """Close the file. stdin stays open."""
        self._file.close()
        super().close()


class TextInput:
    """The lines of a file or a pipe. Text with a byte-order mark is converted to plain UTF-8."""

    def __init__(self, file: BinaryIO, *, raw: bool) -> None:
        """With ``raw``, the input is never converted."""
        self._file = file
        head = b"" if raw else file.peek(len(codecs.BOM_UTF32))  # type: ignore[attr-defined]
        found = next(((name, len(mark)) for mark, name in _MARKS if head.startswith(mark)), None)
        # A note for the user about the conversion; empty if the input is unchanged.
        self.note = ""
        self._encoding = ""
        if found is not None:
            encoding, size = found
            file.read(size)
            if encoding == "utf-8":
                self.note = "removed the byte-order mark at the start; --raw keeps it"
            else:
                self._encoding = encoding
                self.note = (
                    f"the input is {encoding[:6].upper()}, sent as UTF-8; --raw sends it unchanged"
                    "; for a log file, use `millstream ship`"
                )

    def __iter__(self) -> Iterator[bytes]:
        """Iterate over the lines with their line endings. Raises ValueError if decoding fails."""
        if not self._encoding:
            return iter(self._file)
        text = io.TextIOWrapper(self._file, encoding=self._encoding, newline="\n")
        return map(str.encode, text)
