"""Input of ``produce`` as it was saved: with a byte-order mark, it becomes UTF-8 without one."""

import io
from collections.abc import Iterator
from typing import BinaryIO

from millstream_server.runtime.text.text_files import MARK_BYTES_MAX, marked_encoding


class TextInput:
    """The lines of a file or a pipe."""

    def __init__(self, file: BinaryIO, *, raw: bool) -> None:
        """``raw``: leave everything as it is."""
        self._file = file
        head = b"" if raw else file.peek(MARK_BYTES_MAX)  # type: ignore[attr-defined]
        found = marked_encoding(head)
        # What was done to the input, for people; empty: nothing.
        self.note = ""
        self._encoding = ""
        if found is not None:
            encoding, size = found
            file.read(size)
            if encoding == "utf-8":
                self.note = "left out the byte-order mark at the start; --raw keeps it"
            else:
                self._encoding = encoding
                self.note = (
                    f"the input is {encoding[:6].upper()}, sent as UTF-8; --raw sends it as it is"
                )

    def __iter__(self) -> Iterator[bytes]:
        """The lines, each with its end. Raises ValueError for one that cannot be decoded."""
        if not self._encoding:
            return iter(self._file)
        text = io.TextIOWrapper(self._file, encoding=self._encoding, newline="\n")
        return map(str.encode, text)
