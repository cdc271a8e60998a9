"""Verifies the files of a sealed segment, and that they belong together."""

from array import array
from collections.abc import Iterable

import numpy as np

from millstream.record import BatchHeader
from millstream_server.logs.columns.buffers import numbers_of
from millstream_server.runtime.system.interfaces import Files
from millstream_server.sealing.parquet.derived import has_later_parser, read_index
from millstream_server.sealing.parquet.reader import SealedFile
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.to_batches import missing_rows
from millstream_server.sealing.worker.files.job_files import reading
from millstream_server.storage.sealed.jobs import Verified, VerifyJob
from millstream_server.storage.sealed.placeholders import is_placeholder
from millstream_server.storage.segment.scan import scan_batches


def verify(job: VerifyJob, files: Files) -> Verified:
    """Verify a segment, or run one step of that. Raises JobError."""
    with reading(files, job.paths.parquet) as file:
        sealed = SealedFile(file)
        read_bytes = 0
        needs_refresh = False
        if not job.first_group:
            sealed.verify_start()
            index, read_bytes = read_index(files, job.paths.index, sealed, verify_all=True)
            read_bytes += _verify_outline(files, job.paths.outline, sealed)
            # A file of an earlier parser version may be uploaded. Its log refreshes it in any case.
            needs_refresh = None in index or has_later_parser(sealed)
        for group in range(job.first_group, len(sealed.groups)):
            if (
                job.bytes_max is not None
                and read_bytes >= job.bytes_max
                and group > job.first_group
            ):
                return Verified(read_bytes, group, needs_refresh)
            read_bytes += sum(map(len, sealed.read_all_chunks(group)))
    return Verified(read_bytes, None, needs_refresh)


def _verify_outline(files: Files, path: str, sealed: SealedFile) -> int:
    with reading(files, path) as outline:
        size = outline.size()
        expected = ExpectedRows(placed.header for placed in scan_batches(outline, 0, size))
    expected.check(sealed)
    return size


class ExpectedRows:
    """The rows that the placeholders among some batches need."""

    def __init__(self, headers: Iterable[BatchHeader]) -> None:
        numbers = array("q")
        for header in filter(is_placeholder, headers):
            numbers.extend((header.base_offset, header.next_offset, header.record_count))
        self._bases, self._ends, self._counts = np.array(numbers).reshape(-1, 3).T

    def check(self, sealed: SealedFile) -> None:
        """Check that a file has them. Raises CorruptFileError and OSError."""
        missing = self._counts.copy()
        for group in range(len(sealed.groups)):
            offsets = numbers_of(sealed.read(group, [schema.OFFSET])[schema.OFFSET])
            missing -= offsets.searchsorted(self._ends) - offsets.searchsorted(self._bases)
        if missing.any():
            raise missing_rows(int(self._bases[missing.nonzero()[0][0]]))
