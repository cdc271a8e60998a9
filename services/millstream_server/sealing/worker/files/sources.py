"""Reads the batches of a plain segment or of an outline."""

from collections.abc import Callable, Iterator

from millstream.record import BatchHeader
from millstream_server.runtime.system.interfaces import File, Files
from millstream_server.sealing.format.jobs import PlainSource, Source
from millstream_server.sealing.worker.files.job_files import reading
from millstream_server.storage.segment.scan import CorruptSegmentError, read_batches, walk_headers


def source_headers(files: Files, source: Source) -> Iterator[BatchHeader]:
    """Yield the headers of a source, without verifying the payloads. Raises JobError."""
    with reading(files, _path(source)) as file:
        for placed in walk_headers(file, 0, _size(source, file)):
            yield placed.header


def source_batches(files: Files, source: Source) -> Iterator[tuple[bytes, BatchHeader]]:
    """Yield the verified batches of a source. Raises JobError."""
    with reading(files, _path(source)) as file:
        yield from batches_in(file, _size(source, file), source.base_offset, source.end_offset)


def chosen_batches(
    files: Files, source: Source, is_chosen: Callable[[BatchHeader], bool]
) -> Iterator[tuple[bytes, BatchHeader]]:
    """Yield some verified batches, and read only the headers of the others. Raises JobError."""
    with reading(files, _path(source)) as file:
        for header, position, end in walk_headers(file, 0, _size(source, file)):
            if is_chosen(header):
                [(_, batch)] = read_batches(file, position, end)
                yield batch, header


def batches_in(
    file: File, size: int, base_offset: int, end_offset: int
) -> Iterator[tuple[bytes, BatchHeader]]:
    """Yield verified batches, which must cover exactly these offsets. Raises CorruptSegmentError
    and OSError."""
    offset = base_offset
    for (header, position, _), batch in read_batches(file, 0, size):
        if header.base_offset != offset:
            raise CorruptSegmentError(
                position, f"found offset {header.base_offset} instead of {offset}"
            )
        offset = header.next_offset
        yield batch, header
    if offset != end_offset:
        raise CorruptSegmentError(size, f"the file ends at offset {offset} instead of {end_offset}")


def _path(source: Source) -> str:
    return source.path if isinstance(source, PlainSource) else source.paths.outline


def _size(source: Source, file: File) -> int:
    return source.size_bytes if isinstance(source, PlainSource) else file.size()
