"""The format of a search index file. Integers are little-endian.

==========  ======================================================================================
header      magic, format version, size of the directory, CRC-32C of the directory
directory   ``IndexDirectory`` in MessagePack
stripes     ``STRIPES`` blocks. Block *n* has the *n*-th slice of every row group's bitmap.
sections    a block for each section, in the order of the directory
cells       for each field in the order of the directory, a block for each row group
words       a block with the vocabulary of each row group
==========  ======================================================================================

All bits of a window are in the same stripe, so a lookup reads one block per window, however many
row groups the file has. Each block ends with a checksum that also covers its position and the
directory. A block that is zeroed, misplaced or left over from another file therefore fails too.
"""

import struct

import google_crc32c
import msgspec

MAGIC = b"MSIX"
#: An index has the lowest format that holds its content. Format 1 has no thinned bitmap.
FIRST_FORMAT_VERSION = 1
#: Format 2 has no vocabularies.
THINNED_FORMAT_VERSION = 2
FORMAT_VERSION = 3
#: Increase this whenever the same records would get another bitmap: after a change of the decoded
#: texts, the words, the windows or their hashes. A new log format or field does not affect it.
NORMALIZATION_VERSION = 1
HEADER = struct.Struct("<4sIII")
CHECKSUM_BYTES = 4
STRIPES = 512
#: This covers the header and the directory of a file with over 1,000 row groups.
FIRST_READ_BYTES = 8 << 10


class Bitmap(msgspec.Struct, frozen=True):
    """A Bloom filter of the windows of one row group, with its vocabulary."""

    #: ``STRIPES`` slices of equal size.
    bits: bytes
    #: False if the records have no colour code, no array of bytes, no letter that folds to ASCII,
    #: and no JSON escape for a character of a window. The prefilter then need not look for them.
    has_escapes: bool
    #: One of ``windows.THINNINGS``.
    thinning: int = 0
    #: Empty before format 3.
    vocabulary: bytes = b""
    #: The places that may hold any text. Neither the bits nor the vocabulary cover them.
    uncertain_places: int = 0


class Section(msgspec.Struct, frozen=True):
    """Data that the index stores without interpreting it."""

    version: int
    data: bytes


class FieldBlocks(msgspec.Struct, frozen=True):
    """Like a section, but the block of each row group is read separately."""

    version: int
    #: The block of a row group without stored cells is empty.
    blocks: list[bytes]


class IndexDirectory(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The table of contents. Readers ignore fields that they do not know."""

    #: Identifies the content of the Parquet file.
    identity: bytes
    normalization_version: int
    #: Each version of Unicode adds letters to the case folding.
    unicode_version: str
    #: These two have an entry for each row group.
    slice_bytes: list[int]
    has_escapes: list[bool] = msgspec.field(name="has_disguises")
    #: The name, version and size of each section.
    sections: list[tuple[str, int, int]]
    #: The thinning of each row group's bitmap. It is empty in the first format.
    thinnings: list[int] = []
    #: For each field with cell blocks, its name, their version and their sizes.
    cells: list[tuple[str, int, list[int]]] = []
    #: The size of each row group's vocabulary, if any has one.
    vocabulary_bytes: list[int] = []
    #: The uncertain places of the row groups that have any.
    uncertain_places: dict[int, int] = {}


def block_checksum(directory_crc: int, position: int, data: bytes) -> bytes:
    """Return the bytes that follow a block's data."""
    seed = google_crc32c.extend(directory_crc, position.to_bytes(8, "little"))
    crc: int = google_crc32c.extend(seed, data)
    return crc.to_bytes(CHECKSUM_BYTES, "little")
