"""Reads the input of ``produce``. Text with a byte-order mark is converted to plain UTF-8."""

import io
from collections.abc import Iterator
from typing import BinaryIO

from millstream_server.runtime.text.text_files import MARK_BYTES_MAX, marked_encoding


class TextInput:
    """The lines of a file or a pipe."""

    def __init__(self, file: BinaryIO, *, raw: bool) -> None:
        """With ``raw``, the input is never converted."""
        self._file = file
        head = b"" if raw else file.peek(MARK_BYTES_MAX)  # type: ignore[attr-defined]
        found = marked_encoding(head)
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
