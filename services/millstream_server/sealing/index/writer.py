"""Encodes a search index file. No I/O."""

from collections.abc import Mapping, Sequence
from unicodedata import unidata_version

import google_crc32c
import msgspec

from millstream_server.sealing.index.layout import (
    FIRST_FORMAT_VERSION,
    FORMAT_VERSION,
    HEADER,
    MAGIC,
    NORMALIZATION_VERSION,
    STRIPES,
    Bitmap,
    IndexDirectory,
    Section,
    block_checksum,
)


def encode_index(
    identity: bytes, bitmaps: Sequence[Bitmap], sections: Mapping[str, Section]
) -> bytes:
    """Return the index of the Parquet file with this identity, given each row group's bitmap."""
    slices = [(bitmap.bits, len(bitmap.bits) // STRIPES) for bitmap in bitmaps]
    thinnings = [bitmap.thinning for bitmap in bitmaps]
    version = FORMAT_VERSION if any(thinnings) else FIRST_FORMAT_VERSION
    directory = msgspec.msgpack.encode(
        IndexDirectory(
            identity=identity,
            normalization_version=NORMALIZATION_VERSION,
            unicode_version=unidata_version,
            slice_bytes=[size for _, size in slices],
            has_escapes=[bitmap.has_escapes for bitmap in bitmaps],
            sections=[(name, each.version, len(each.data)) for name, each in sections.items()],
            thinnings=thinnings if any(thinnings) else [],
        )
    )
    crc = google_crc32c.value(directory)
    file = bytearray(HEADER.pack(MAGIC, version, len(directory), crc) + directory)
    for stripe in range(STRIPES):
        data = b"".join([bits[stripe * size : (stripe + 1) * size] for bits, size in slices])
        file += data + block_checksum(crc, len(file), data)
    for section in sections.values():
        file += section.data + block_checksum(crc, len(file), section.data)
    return bytes(file)
