"""Small files that are always replaced as a whole: a header with a CRC, then the content.

::

    magic 8 bytes | format version u32 | content length u64 | crc32 u32 | content
                    '---------------- covered by the crc ---------'   plus content

A file is written under a temporary name, synced and renamed, and then its directory is synced
(invariant 35, checkpoints). After a crash, the file therefore has either its old or its new
content, never a mixture.
"""

import os.path
import struct
import zlib

from millstream_raft.directory_errors import DirectoryDamaged, NewerFormat
from millstream_raft.interfaces import Files

FORMAT_VERSION = 1
TEMPORARY_SUFFIX = ".tmp"
_COVERED = struct.Struct("<IQ")
_HEADER = struct.Struct("<8sIQI")


def encode_checked(magic: bytes, content: bytes) -> bytes:
    """Encode a file with this content."""
    covered = _COVERED.pack(FORMAT_VERSION, len(content))
    crc = zlib.crc32(content, zlib.crc32(covered))
    return _HEADER.pack(magic, FORMAT_VERSION, len(content), crc) + content


def decode_checked(magic: bytes, data: bytes, name: str) -> bytes:
    """Decode a file and return its content. Raises DirectoryDamaged or NewerFormat, with ``name``
    as the file name in the message."""
    if len(data) < _HEADER.size:
        raise DirectoryDamaged(f"{name} is truncated: it has only {len(data)} bytes")
    found, version, length, crc = _HEADER.unpack_from(data)
    if found != magic:
        raise DirectoryDamaged(f"{name} has the wrong file type: it begins with {found!r}")
    content = data[_HEADER.size :]
    if version > FORMAT_VERSION:
        raise NewerFormat(
            f"{name} has format {version}; this version of Millstream reads only up to format "
            f"{FORMAT_VERSION}"
        )
    if len(content) != length:
        raise DirectoryDamaged(f"{name} has {len(content)} bytes of content instead of {length}")
    if zlib.crc32(content, zlib.crc32(data[8 : 8 + _COVERED.size])) != crc:
        raise DirectoryDamaged(f"{name} is corrupt: its checksum does not match")
    return content


def replace_file(files: Files, path: str, pieces: list[bytes]) -> None:
    """Replace the content of a file atomically. The change is durable on return. May raise
    OSError."""
    temporary = path + TEMPORARY_SUFFIX
    file = files.open(temporary, create=True)
    try:
        file.truncate(0)
        file.write(0, pieces)
        file.sync()
    finally:
        file.close()
    files.rename(temporary, path)
    files.sync_directory(os.path.dirname(path))


def read_from_disk(files: Files, path: str) -> bytes:
    """Read a file from the disk instead of the page cache, because the two may differ after a crash
    (invariant 34, recovery). May raise OSError."""
    file = files.open(path)
    try:
        file.sync()
        files.sync_directory(os.path.dirname(path))
        file.drop_cache()
        return file.read(0, file.size())
    finally:
        file.close()
