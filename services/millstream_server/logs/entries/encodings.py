"""Recognizes and decodes the encodings of logs."""

import codecs
import re

UTF_8 = "utf-8"
_SAMPLE_BYTES = 1024
# The mark of UTF-32 starts with that of UTF-16.
_MARKS = {
    codecs.BOM_UTF32_LE: "utf-32-le",
    codecs.BOM_UTF32_BE: "utf-32-be",
    codecs.BOM_UTF16_LE: "utf-16-le",
    codecs.BOM_UTF16_BE: "utf-16-be",
}
# Maps escaped bytes to Windows-1252. Like browsers, it reads the five unassigned ones as Latin-1.
_WINDOWS_1252 = {
    0xDC00 + byte: bytes([byte]).decode("cp1252", "ignore") or chr(byte) for byte in range(128, 256)
}
# Until the parts of a line are joined, the last private-use characters stand for invalid bytes.
# Unlike Python's surrogates, they pass through a JSON parser.
_PLACEHOLDERS = {0xDC00 + byte: 0x10FF00 + byte for byte in range(128, 256)}
_SURROGATES = {placeholder: surrogate for surrogate, placeholder in _PLACEHOLDERS.items()}
_PLACEHOLDER = re.compile("[\U0010ff80-\U0010ffff]")
# A crash or a truncation leaves a long run of zeros in a text file, so a run counts only once.
_CONTROLS = re.compile(r"\x00+|[\x02-\x06\x0e-\x1a]")
_CONTROLS_MIN = 4
_CONTROL_SHARE_MAX = 0.04
# Western words have few accents in a row. In Shift JIS, the second byte may be ASCII.
_FOREIGN_WORD = re.compile(rb"[\x80-\xff]{4,}|(?:[\x81-\x9f][\x40-\xfc]){3,}")
_ASCII_SAMPLE = "\r\n\t azAZ09+-.:\\u0041"


def encoding_named(name: str) -> str:
    """Return Python's name for an encoding in which lines can be split. Raises ValueError."""
    try:
        encoding = codecs.lookup(name).name.removesuffix("-sig")
        if encoding.startswith(("utf-16", "utf-32")):
            return encoding if encoding.endswith("e") else f"{encoding}-le"
        if _ASCII_SAMPLE.encode().decode(encoding, "replace") == _ASCII_SAMPLE:
            return encoding
    except LookupError, ValueError:
        pass
    raise ValueError(f"{name} is not supported: use a name such as gbk, cp932, cp1251 or utf-16")


def suggests_code_page(line: bytes) -> bool:
    """Return True if a line has a word that is neither UTF-8 nor likely in Windows-1252."""
    words = _FOREIGN_WORD.findall(line, 0, _SAMPLE_BYTES)
    return any(3 * len(word.decode(errors="ignore").encode()) < 2 * len(word) for word in words)


def encoding_of(start: bytes, declared: str | None = None) -> str:
    """Return the encoding that a stream's first bytes indicate. Only a byte order mark overrides
    the ``declared`` one."""
    for mark, encoding in _MARKS.items():
        if start.startswith(mark):
            return encoding
    if declared and not start.startswith(codecs.BOM_UTF8):
        return declared
    sample = start[:_SAMPLE_BYTES]
    even = sample[::2].count(0)
    odd = sample[1::2].count(0)
    if max(even, odd) > max(1, len(sample) // 10, 8 * min(even, odd)):
        return "utf-16-le" if odd > even else "utf-16-be"
    return UTF_8


def decode(data: bytes, encoding: str) -> str:
    """Decode text. In UTF-8, invalid bytes are read as Windows-1252, because logs mix both."""
    if encoding != UTF_8:
        return data.decode(encoding, "replace")
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data.decode(UTF_8, "surrogateescape").translate(_WINDOWS_1252)


def decode_keeping_invalid_bytes(data: bytes) -> str:
    """Decode UTF-8 that may begin or end inside a character, for ``restore_invalid_bytes``."""
    return data.decode(UTF_8, "surrogateescape").translate(_PLACEHOLDERS)


def ends_with_invalid_byte(text: str) -> bool:
    """Return True if a result of ``decode_keeping_invalid_bytes`` may end inside a character."""
    return _PLACEHOLDER.match(text[-1:]) is not None


def restore_invalid_bytes(text: str) -> str:
    """Finish decoding the concatenated results of ``decode_keeping_invalid_bytes``."""
    if not _PLACEHOLDER.search(text):
        return text
    encodable = text.encode(errors="replace").decode()
    return decode(encodable.translate(_SURROGATES).encode(UTF_8, "surrogateescape"), UTF_8)


def is_binary(start: bytes) -> bool:
    """Return True if a stream's first bytes are not text."""
    text = decode(start[:_SAMPLE_BYTES], encoding_of(start))
    limit = max(_CONTROLS_MIN, (len(text) - text.count("\0")) * _CONTROL_SHARE_MAX)
    return len(_CONTROLS.findall(text)) >= limit
