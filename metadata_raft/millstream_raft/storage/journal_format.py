"""Encodes and decodes the journal file, and distinguishes corruption from a torn write.

::

    file    = header record*
    header  = magic 8 | format version u32 | synced length u64 | crc32 u32
    record  = magic 4 | crc32 u32 | command length u32 | index u64 | term u64 | synced length u64
              | command

All numbers are little endian. The crc of a record covers everything after it. A record whose index
is not above that of the record before replaces the entry with this index and all later ones (a
conflict, Raft §5.3). So the file only grows, until it is rewritten as a whole.

The *synced length* is how many bytes of the file were known to be on the disk when the header or
record was written. The largest one separates two kinds of invalid data (invariant 34, recovery):

- Below it, invalid data is corruption. Acknowledged entries may be lost, so the node must not
  start.
- Above it, invalid data is a torn write. Nothing there was acknowledged, so the file is truncated.
  Valid records may follow the invalid data, because pages are written back in any order.

If the end of the file is missing, the records with the largest synced length are missing too. For
this case a ``JournalMark`` is stored outside of the file.
"""

import struct
import zlib

from msgspec import Struct

from millstream_raft.directory_errors import DirectoryDamaged, NewerFormat
from millstream_raft.raft_messages import LogEntry

FORMAT_VERSION = 1
_MAGIC = b"MSRJRNL\0"
_RECORD_MAGIC = b"\xa7MSR"
_HEADER = struct.Struct("<8sIQI")
_HEADER_COVERED = struct.Struct("<IQ")
_RECORD = struct.Struct("<4sIIQQQ")
_RECORD_COVERED = struct.Struct("<IQQQ")
_CRC_END = 8  # where in a record the covered part begins

HEADER_BYTES = _HEADER.size
RECORD_OVERHEAD_BYTES = _RECORD.size


def encode_header(synced_length: int) -> bytes:
    """Encode the header of a file. The caller syncs the first ``synced_length`` bytes before the
    file is used."""
    covered = _HEADER_COVERED.pack(FORMAT_VERSION, synced_length)
    return _HEADER.pack(_MAGIC, FORMAT_VERSION, synced_length, zlib.crc32(covered))


def encode_record(entry: LogEntry, synced_length: int) -> bytes:
    """Encode one record."""
    covered = _RECORD_COVERED.pack(len(entry.command), entry.index, entry.term, synced_length)
    crc = zlib.crc32(entry.command, zlib.crc32(covered))
    return _RECORD_MAGIC + crc.to_bytes(4, "little") + covered + entry.command


def encode_file(entries: list[LogEntry]) -> bytes:
    """Encode a whole file with these entries. The caller syncs it before it is used."""
    length = HEADER_BYTES + sum(RECORD_OVERHEAD_BYTES + len(entry.command) for entry in entries)
    return encode_header(length) + b"".join(encode_record(entry, 0) for entry in entries)


class JournalMark(Struct, frozen=True):
    """The synced length of a journal file, stored outside of that file.

    ``first_index`` and ``whole_bytes`` (the length when the file was last written as a whole)
    identify the file. One of them changes with every rewrite: the new file begins at a later entry,
    or, after a first snapshot that covers only two entries, it is longer.
    """

    first_index: int
    whole_bytes: int
    synced_bytes: int


class JournalContent(Struct, frozen=True):
    """The decoded content of a journal file."""

    entries: list[LogEntry]
    #: The length to which the file must be truncated. It is the current length unless the last
    #: write was torn.
    valid_bytes: int
    #: Length of the file when it was last written as a whole.
    whole_bytes: int


def decode_file(data: bytes, name: str, mark: JournalMark | None = None) -> JournalContent:
    """Decode a whole file. Raises NewerFormat, or DirectoryDamaged if there is invalid data below
    the largest synced length, which may be the length in ``mark``."""
    whole = synced = _decode_header(data, name)
    entries: list[LogEntry] = []
    position = HEADER_BYTES
    while (record := _record_at(data, position)) is not None:
        entry, record_synced, end = record
        synced = max(synced, record_synced)
        _place(entries, entry, name, position)
        position = end
    if position < len(data):
        synced = max(synced, _synced_length_behind(data, position + 1))
    if mark is not None and (mark.first_index, mark.whole_bytes) == (_first_index(entries), whole):
        synced = max(synced, mark.synced_bytes)
    if position < synced:
        raise DirectoryDamaged(
            f"{name} is corrupt at byte {position}, although {synced} bytes of it were synced"
        )
    if not entries:
        raise DirectoryDamaged(f"{name} has no entries")
    return JournalContent(entries, position, whole)


def _first_index(entries: list[LogEntry]) -> int:
    return entries[0].index if entries else 0


def _decode_header(data: bytes, name: str) -> int:
    if len(data) < HEADER_BYTES:
        raise DirectoryDamaged(f"{name} is truncated: it has only {len(data)} bytes")
    magic, version, synced_length, crc = _HEADER.unpack_from(data)
    if magic != _MAGIC:
        raise DirectoryDamaged(f"{name} is not a journal: it begins with {magic!r}")
    if version > FORMAT_VERSION:
        raise NewerFormat(
            f"{name} has format {version}; this version of Millstream reads only up to format "
            f"{FORMAT_VERSION}"
        )
    if zlib.crc32(data[8 : HEADER_BYTES - 4]) != crc:
        raise DirectoryDamaged(f"{name} has a corrupt header")
    return int(synced_length)


def _record_at(data: bytes, position: int) -> tuple[LogEntry, int, int] | None:
    """Return the entry, the synced length and the end position of the record at a position, or None
    if there is no valid record."""
    if position + RECORD_OVERHEAD_BYTES > len(data):
        return None
    magic, crc, length, index, term, synced_length = _RECORD.unpack_from(data, position)
    end = position + RECORD_OVERHEAD_BYTES + length
    if magic != _RECORD_MAGIC or end > len(data):
        return None
    if zlib.crc32(memoryview(data)[position + _CRC_END : end]) != crc:
        return None
    command = data[position + RECORD_OVERHEAD_BYTES : end]
    return LogEntry(command, index, term), synced_length, end


def _place(entries: list[LogEntry], entry: LogEntry, name: str, position: int) -> None:
    if entries:
        offset = entry.index - entries[0].index
        if not 0 < offset <= len(entries):
            raise DirectoryDamaged(
                f"{name} has entry {entry.index} at byte {position}, after entry "
                f"{entries[-1].index}"
            )
        del entries[offset:]
    entries.append(entry)


def _synced_length_behind(data: bytes, position: int) -> int:
    """Return the largest synced length in the valid records that follow invalid data, searching
    from ``position``."""
    synced = 0
    while (position := data.find(_RECORD_MAGIC, position)) >= 0:
        record = _record_at(data, position)
        if record is None:
            position += 1
        else:
            synced = max(synced, record[1])
            position = record[2]
    return synced
