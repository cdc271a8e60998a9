"""Reads a folder into a table of files by request path, and selects a file's representation."""

import gzip
import hashlib
import re
from pathlib import Path

from msgspec import Struct

_INDEX = b"/index.html"
_CONTENT_TYPES = {
    ".css": b"text/css; charset=utf-8",
    ".html": b"text/html; charset=utf-8",
    ".ico": b"image/x-icon",
    ".js": b"text/javascript; charset=utf-8",
    ".json": b"application/json",
    ".map": b"application/json",
    ".png": b"image/png",
    ".svg": b"image/svg+xml",
    ".txt": b"text/plain; charset=utf-8",
}
_ZERO_WEIGHT = re.compile(rb"q=0(\.0*)?")


class Representation(Struct, frozen=True):
    """The bytes of a file in one content coding."""

    body: bytes
    etag: bytes

    @classmethod
    def of(cls, body: bytes) -> "Representation":
        """Derive the ETag from the content, so that all brokers of one release agree on it."""
        return cls(body, b'"%s"' % hashlib.sha256(body).hexdigest()[:32].encode())

    def is_cached(self, if_none_match: bytes) -> bool:
        """True if the header matches by weak comparison (RFC 9110, section 13.1.2)."""
        tags = {tag.strip().removeprefix(b"W/") for tag in if_none_match.split(b",")}
        return self.etag in tags or b"*" in tags


class StaticFile(Struct, frozen=True):
    """One file, ready to be sent."""

    content_type: bytes
    plain: Representation
    gzipped: Representation


def read_files(folder: Path) -> dict[bytes, StaticFile]:
    """Read and compress every file below the folder; ``index.html`` gets the path ``/``. Blocks.
    Raises OSError, also if there is no ``index.html``."""
    files = {
        b"/" + path.relative_to(folder).as_posix().encode(): _read(path)
        for path in folder.rglob("*")
        if path.is_file()
    }
    if _INDEX not in files:
        raise FileNotFoundError(f"{folder} has no index.html")
    files[b"/"] = files.pop(_INDEX)
    return files


def _read(path: Path) -> StaticFile:
    body = path.read_bytes()
    return StaticFile(
        _CONTENT_TYPES.get(path.suffix, b"application/octet-stream"),
        Representation.of(body),
        Representation.of(gzip.compress(body, mtime=0)),
    )


def accepts_gzip(accept_encoding: bytes) -> bool:
    """True if the header names gzip with a weight above zero (RFC 9110, section 12.5.3)."""
    for entry in accept_encoding.lower().split(b","):
        coding, _, weight = entry.partition(b";")
        if coding.strip() == b"gzip":
            return not _ZERO_WEIGHT.fullmatch(weight.strip())
    return False
