"""Reads and verifies the content of an upload."""

from collections.abc import Callable, Generator, Iterator, Sequence
from functools import partial

import google_crc32c
from msgspec import Struct

from millstream_server.archive.store.errors import CorruptSourceError, StoreError, StoreErrorCause
from millstream_server.runtime.system.interfaces import File

_CHUNK_BYTES = 1024 * 1024


class SourceReadError(Exception):
    """Carries the OSError of a local file past a store's handlers for its own errors."""

    def __init__(self, os_error: OSError) -> None:
        super().__init__(os_error)
        self.os_error = os_error


class FilePart(Struct, frozen=True):
    """The first ``size`` bytes of an open file, and their expected checksum if it is known."""

    file: File
    size: int
    crc32c: int | None = None


class UploadedPart(Struct, frozen=True):
    """The size and the checksum of a part that was uploaded."""

    size: int
    crc32c: int


class UploadSource:
    """The parts of an upload, as a stream of chunks."""

    def __init__(self, parts: Sequence[bytes | FilePart]) -> None:
        self.size = sum(part.size if isinstance(part, FilePart) else len(part) for part in parts)
        self.is_in_memory = not any(isinstance(part, FilePart) for part in parts)
        self.stored: list[UploadedPart] = []
        self._parts = parts
        self._is_closed = False

    def reader(self) -> Callable[[], bytes]:
        """Return a function that reads from the start, so that each attempt has its own.

        The function returns the next chunk, or no bytes once all parts are verified. It blocks on
        the disk, and raises CorruptSourceError or OSError, and StoreError after ``close``.
        """
        return partial(self._next_of, self._read_parts())

    def _next_of(self, chunks: Iterator[bytes]) -> bytes:
        self._check_open()
        chunk = next(chunks, b"")
        # The caller may have closed the file meanwhile, and its descriptor may have been reused.
        self._check_open()
        return chunk

    def close(self) -> None:
        """Make further reads fail, which aborts an upload that is still in progress."""
        self._is_closed = True

    def _check_open(self) -> None:
        if self._is_closed:
            raise StoreError(StoreErrorCause.FAILED, "the upload was cancelled")

    def _read_parts(self) -> Iterator[bytes]:
        stored: list[UploadedPart] = []
        for part in self._parts:
            if isinstance(part, FilePart):
                crc32c = yield from self._read_file(part)
                stored.append(UploadedPart(part.size, crc32c))
            else:
                stored.append(UploadedPart(len(part), google_crc32c.value(part)))
                if part:
                    yield part
        self.stored = stored

    def _read_file(self, part: FilePart) -> Generator[bytes, None, int]:
        position = 0
        crc32c = 0
        while position < part.size:
            chunk = part.file.read(position, min(_CHUNK_BYTES, part.size - position))
            if not chunk:
                raise CorruptSourceError(f"the file has {position} bytes instead of {part.size}")
            crc32c = google_crc32c.extend(crc32c, chunk)
            position += len(chunk)
            yield chunk
        if part.crc32c not in (None, crc32c):
            raise CorruptSourceError("the file does not match its checksum")
        return crc32c
