"""Decodes chunks. This takes milliseconds, so it must not run on a node's event loop."""

from collections.abc import Iterator

from millstream.record import BatchHeader, decompress, parse_header
from millstream.record.batch import iterate_frames
from millstream.record.compression import ZSTD, DecompressionError
from millstream_server.archive.manifests.format import CorruptManifestError
from millstream_server.backup.format.manifest import Chunk


def decode_chunk(chunk: Chunk, data: bytes) -> bytes:
    """Return the framed batches in a chunk's object. Raises CorruptManifestError."""
    chunk.data.verify(data)
    try:
        return decompress(ZSTD, data, chunk.record_bytes)
    except DecompressionError as error:
        raise CorruptManifestError(str(error)) from None


def batches_in(framed: bytes) -> Iterator[tuple[bytes, BatchHeader]]:
    """Yield framed batches without their frames. Raises CorruptBatchError."""
    for frame in iterate_frames(framed):
        batch = framed[frame.batch_start : frame.end]
        yield batch, parse_header(batch)
