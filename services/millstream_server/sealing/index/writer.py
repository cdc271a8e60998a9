"""Encodes a search index file. No I/O."""

from collections.abc import Iterator, Mapping, Sequence
from itertools import chain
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
    THINNED_FORMAT_VERSION,
    Bitmap,
    FieldBlocks,
    IndexDirectory,
    Section,
    block_checksum,
)


def encode_index(
    identity: bytes,
    bitmaps: Sequence[Bitmap],
    sections: Mapping[str, Section],
    cells: Mapping[str, FieldBlocks] = {},
) -> Iterator[bytes]:
    """Yield the index of the Parquet file with this identity, given each row group's bitmap. It
    comes in small pieces, so that the bitmaps of a large file are in memory only once."""
    slices = [(bitmap.bits, len(bitmap.bits) // STRIPES) for bitmap in bitmaps]
    thinnings = [bitmap.thinning for bitmap in bitmaps]
    version = THINNED_FORMAT_VERSION if any(thinnings) else FIRST_FORMAT_VERSION
    vocabularies = []
    if any(bitmap.vocabulary for bitmap in bitmaps):
        version = FORMAT_VERSION
        vocabularies = [bitmap.vocabulary for bitmap in bitmaps]
    directory = msgspec.msgpack.encode(
        IndexDirectory(
            identity=identity,
            normalization_version=NORMALIZATION_VERSION,
            unicode_version=unidata_version,
            slice_bytes=[size for _, size in slices],
            has_escapes=[bitmap.has_escapes for bitmap in bitmaps],
            sections=[(name, each.version, len(each.data)) for name, each in sections.items()],
            thinnings=thinnings if any(thinnings) else [],
            cells=[(name, each.version, [*map(len, each.blocks)]) for name, each in cells.items()],
            vocabulary_bytes=list(map(len, vocabularies)),
            uncertain_places={
                group: bitmap.uncertain_places
                for group, bitmap in enumerate(bitmaps)
                if bitmap.uncertain_places
            },
        )
    )
    crc = google_crc32c.value(directory)
    yield HEADER.pack(MAGIC, version, len(directory), crc) + directory
    position = HEADER.size + len(directory)
    section_blocks = (section.data for section in sections.values())
    cell_blocks = (each.blocks for each in cells.values())
    for data in chain(_stripes(slices), section_blocks, *cell_blocks, vocabularies):
        block = data + block_checksum(crc, position, data)
        yield block
        position += len(block)


def _stripes(slices: Sequence[tuple[bytes, int]]) -> Iterator[bytes]:
    for stripe in range(STRIPES):
        yield b"".join([bits[stripe * size : (stripe + 1) * size] for bits, size in slices])
