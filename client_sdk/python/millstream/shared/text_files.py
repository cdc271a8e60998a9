"""Decodes the files that users write, such as settings, schemas and secrets."""

import io
from contextlib import suppress


def decode_text(data: bytes) -> str:
    """Decode UTF-8 with an optional byte-order mark, and convert line endings to line feeds.

    Raises ValueError, which does not quote the content. The caller adds the file's name.
    """
    # UTF-16 can be valid UTF-8, with a zero after each letter.
    if b"\0" not in data:
        with suppress(UnicodeDecodeError):
            return io.TextIOWrapper(io.BytesIO(data), "utf-8-sig").read()
    raise ValueError("it is not UTF-8 text; save it with the encoding UTF-8")
