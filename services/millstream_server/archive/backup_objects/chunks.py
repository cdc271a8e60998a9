"""Encodes and decodes chunks. This takes milliseconds, so it must not run on an event loop."""

from collections.abc import Iterator, Sequence
from compression import zstd

from millstream.record import BatchHeader, CorruptBatchError, decompress, parse_header, verify_batch
from millstream.record.batch import iterate_frames
from millstream.record.compression import ZSTD, DecompressionError
from millstream_server.archive.backup_objects.manifest import BackupChunk
from millstream_server.archive.manifests.format import CorruptManifestError
from millstream_server.runtime.system.gil import in_slices


def encode_chunk(pieces: Sequence[bytes]) -> bytes:
    """Return the object for consecutive pieces of framed batches."""
    compressor = zstd.ZstdCompressor(level=1)
    compressor.set_pledged_input_size(sum(map(len, pieces)))
    blocks = [compressor.compress(view) for view in in_slices(*pieces)]
    return b"".join([*blocks, compressor.flush()])


def decode_chunk(chunk: BackupChunk, data: bytes) -> bytes:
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


def verify_batches(chunk: BackupChunk, framed: bytes) -> list[BatchHeader]:
    """Return the headers of a chunk's batches. Raises CorruptBatchError unless intact batches cover
    exactly its offsets."""
    offset = chunk.base_offset
    headers = []
    for batch, header in batches_in(framed):
        verify_batch(batch, header)
        if header.base_offset != offset:
            raise CorruptBatchError(f"it lacks the batch at offset {offset}")
        offset = header.next_offset
        headers.append(header)
    if offset != chunk.end_offset:
        raise CorruptBatchError(f"it ends at offset {offset} instead of {chunk.end_offset}")
    return headers
