"""Decodes text files in the encodings that editors save them in."""

import codecs

# The UTF-32 marks come before the UTF-16 marks, because they begin with the same bytes.
_MARKS = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
MARK_BYTES_MAX = 4


def marked_encoding(data: bytes) -> tuple[str, int] | None:
    """Return the encoding and the length of the byte-order mark at the start of ``data``, or None
    if there is no mark."""
    return next(((name, len(mark)) for mark, name in _MARKS if data.startswith(mark)), None)


def decode_text(data: bytes, *, fallback: str = "") -> str:
    """Decode a file: as its byte-order mark says, otherwise UTF-8. A file without a mark that is
    not UTF-8 is decoded as ``fallback``, such as Latin-1, Java's encoding of .properties files.

    Raises ValueError, which names the encoding.
    """
    encoding, start = marked_encoding(data) or ("utf-8", 0)
    if not start and b"\0" in data:
        raise ValueError("it is binary, or UTF-16 without a byte-order mark; save it as UTF-8")
    try:
        return data[start:].decode(encoding)
    except UnicodeDecodeError as error:
        if fallback and not start:
            return data.decode(fallback, errors="replace")
        line = data[start : start + error.start].decode(encoding).count("\n") + 1
        raise ValueError(
            f"it is not valid {encoding.upper()} at byte {start + error.start}, in line {line}; "
            "save it as UTF-8"
        ) from None


def with_line_feeds(text: str) -> str:
    """Replace the line endings of Windows and of classic Mac OS."""
    return text.replace("\r\n", "\n").replace("\r", "\n")
