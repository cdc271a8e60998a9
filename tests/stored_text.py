"""Finds a text in files, however they compress it.

The search does not rely on manifests or on the names of segments, so it also covers unused files.
"""

import os
import re
import zlib
from collections.abc import Iterator
from compression import zstd
from contextlib import suppress
from itertools import product
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from millstream.record import iterate_frames, parse_header
from millstream_server.node.files import ballast
from millstream_server.storage.batches.payloads import uncompressed
from millstream_server.storage.sealed.placeholders import is_placeholder

_ZSTD, _GZIP = b"\x28\xb5\x2f\xfd", b"\x1f\x8b\x08"
_UNREADABLE = OSError, ValueError, OverflowError, pa.ArrowException


def files_with(text: str, *folders: Path) -> list[Path]:
    """Return the files that have the text in plain bytes, batches, Parquet, zstd or gzip."""
    found = []
    for path in [
        Path(root, name)
        for top in folders
        for root, _, names in os.walk(top)
        for name in names
        if name != ballast.FILE_NAME  # Its random bytes may contain a short text by chance.
    ]:
        with suppress(FileNotFoundError):
            if path.is_file() and any(text.encode() in form for form in _forms(path.read_bytes())):
                found.append(path)
    return found


def _columns(parquet: bytes) -> Iterator[bytes]:
    """Yield the readable columns of each row group, because a campaign also corrupts files."""
    with suppress(*_UNREADABLE):
        file = pq.ParquetFile(pa.BufferReader(parquet))
        for group, name in product(range(file.num_row_groups), file.schema_arrow.names):
            with suppress(*_UNREADABLE):
                yield repr(file.read_row_group(group, [name]).to_pylist()).encode()


def _forms(data: bytes) -> Iterator[bytes]:
    yield data
    if data.startswith(b"PAR1") and data.endswith(b"PAR1") and data != b"PAR1":
        yield from _columns(data)
    with suppress(ValueError):
        for _, start, end in iterate_frames(data):
            header = parse_header(data[start:end])
            if header.codec and not is_placeholder(header):
                yield uncompressed(data[start:end], header)
    for magic in re.finditer(re.escape(_ZSTD) + b"|" + _GZIP, data):
        is_zstd = magic[0] == _ZSTD
        stream = zstd.ZstdDecompressor() if is_zstd else zlib.decompressobj(31)
        with suppress(zlib.error, zstd.ZstdError):
            yield from _forms(stream.decompress(data[magic.start() :]))
