"""Rewrites consecutive segments as one sealed segment, to seal, merge, trim or refresh them.

A sample of the lines determines the field columns. A first pass then reads only headers, to find
those that must stay. The second pass writes the outline and the rows. They refer to each other only
by offset, so placeholders and row groups merge independently. The job holds about two row groups in
memory, and the index.

For example, to trim a sealed segment at offset 1,500, the job drops the rows below that offset. It
fills the placeholder that contains the offset, and seals its remaining records again. The later
placeholders are copied, and so are the later row groups if the field columns stay the same.
"""

from collections.abc import Iterable
from contextlib import closing, suppress
from functools import lru_cache, partial
from itertools import chain, pairwise

from msgspec import ValidationError
from msgspec.structs import replace

from millstream.record import BatchHeader, parse_header
from millstream.record.batch import frame
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS, ParserSet
from millstream_server.runtime.system.interfaces import Files
from millstream_server.schemas.decoding.registry import Schemas
from millstream_server.sealing.format_changes.schema_changes import CurrentNotes
from millstream_server.sealing.parquet.reader import SealedFile
from millstream_server.sealing.rows.decoding import decode_batch
from millstream_server.sealing.rows.from_batches import BatchConverter
from millstream_server.sealing.rows.groups import is_full
from millstream_server.sealing.worker.column_choice import columns_for_job
from millstream_server.sealing.worker.erasure_jobs import remainder
from millstream_server.sealing.worker.files.job_files import TargetFile, blaming, reading, writing
from millstream_server.sealing.worker.fill import PlaceholderFiller
from millstream_server.sealing.worker.reuse import ReusableGroups
from millstream_server.sealing.worker.row_comparison import RowComparison
from millstream_server.sealing.worker.row_output import RowOutput
from millstream_server.sealing.worker.sources import (
    batches_in,
    row_offsets,
    source_batches,
    source_headers,
)
from millstream_server.sealing.worker.verify import ExpectedRows
from millstream_server.storage.batches.aborted_batches import AbortedBatches
from millstream_server.storage.batches.erased_batches import erased_offsets
from millstream_server.storage.batches.timestamp_types import has_append_time
from millstream_server.storage.sealed.jobs import FailureKind, RewriteJob, Rewritten, SealedSource
from millstream_server.storage.sealed.manifest import UndecodableBatch
from millstream_server.storage.sealed.outline import OutlineBuilder, needed_headers
from millstream_server.storage.sealed.placeholders import is_placeholder, read_placeholder


def rewrite(job: RewriteJob, files: Files, schemas: Schemas) -> Rewritten:
    """Write, sync and check the three target files. Raises JobError and RegistryNeeded."""
    assert all(before.end_offset == after.base_offset for before, after in pairwise(job.sources))
    if job.has_copy:
        return _adopt_copy(job, files)
    with (
        writing(files, job.target.outline) as outline,
        writing(files, job.target.index) as index,
        writing(files, job.target.parquet) as parquet,
    ):
        parsers = _parsers(job, files)
        notes = CurrentNotes(schemas)
        columns = columns_for_job(job, files, parsers, notes)
        rows = RowOutput(parquet, index, columns, job.group_bytes, parsers, notes)
        sealed = _write_segment(job, files, outline, rows)
    result = _result(outline.size(), parquet.size(), index.size(), sealed)
    return replace(result, met_unknown_schema=schemas.met_unknown)


def _adopt_copy(job: RewriteJob, files: Files) -> Rewritten:
    """Write the outline for another replica's files, if they have the records of the sources."""
    path = job.target.parquet
    with (
        writing(files, job.target.outline) as outline,
        blaming(path, FailureKind.BAD_OUTPUT),
        closing(files.open(path, read_only=True)) as parquet,
    ):
        rows = RowComparison(files, job.target, parquet)
        sealed = _write_segment(job, files, outline, rows)
        return _result(outline.size(), parquet.size(), rows.index_bytes, sealed)


def _write_segment(
    job: RewriteJob, files: Files, outline: TargetFile, rows: RowOutput | RowComparison
) -> SealedFile:
    sealed = _SegmentRewriter(job, files, outline, rows).run()
    with blaming(outline.path, FailureKind.BAD_OUTPUT):
        offsets = job.sources[0].base_offset, job.sources[-1].end_offset
        written = batches_in(outline.file, outline.size(), *offsets)
        expected = ExpectedRows(header for _, header in written)
    expected.check(sealed)
    return sealed


def _result(
    outline_bytes: int, parquet_bytes: int, index_bytes: int, file: SealedFile
) -> Rewritten:
    record_count = sum(group.row_count for group in file.groups)
    return Rewritten(
        outline_bytes, parquet_bytes, index_bytes, record_count, file.manifest.record_bytes
    )


def _parsers(job: RewriteJob, files: Files) -> ParserSet:
    if job.parsers is not None:
        return ParserSet.decode(job.parsers)
    for source in reversed(job.sources):
        if isinstance(source, SealedSource):
            # The rules of a later release cannot be kept.
            with reading(files, source.paths.parquet) as file, suppress(ValidationError):
                return ParserSet.decode(SealedFile(file).manifest.parser.rules)
    return NO_PARSERS


class _SegmentRewriter:
    """Sends each batch of the sources to the outline, and its committed records to the rows."""

    def __init__(
        self, job: RewriteJob, files: Files, outline: TargetFile, rows: RowOutput | RowComparison
    ) -> None:
        self._job = job
        self._files = files
        self._outline_file = outline
        self._rows = rows
        self._aborted = AbortedBatches(job.aborted)
        headers = chain.from_iterable(source_headers(files, source) for source in job.sources)
        self._needed = needed_headers(
            headers, job.producer_expiry_ms, job.superseded_producers, job.now
        )
        self._outline = OutlineBuilder(self._needed)
        self._converter = BatchConverter(rows.add_batches, log_append_time=job.log_append_time)
        self._undecodable: list[UndecodableBatch] = []
        # An erasure may copy many small parts of one row group.
        self._read_records = lru_cache(maxsize=1)(SealedFile.read_records)

    def run(self) -> SealedFile:
        for source in self._job.sources:
            if isinstance(source, SealedSource):
                self._add_sealed(source)
            else:
                for batch, header in source_batches(self._files, source):
                    self._add_plain(batch, header)
        self._converter.flush()
        self._write(self._outline.finish())
        self._outline_file.finish()
        return self._rows.finish(self._undecodable)

    def _write(self, batches: Iterable[bytes]) -> None:
        for batch in batches:
            self._outline_file.write(frame(batch))

    def _remainder(self, batch: bytes, header: BatchHeader) -> list[tuple[bytes, BatchHeader]]:
        parts = remainder(batch, header, self._job)
        if header.base_offset in self._needed:  # The parts have the later sequence numbers.
            self._needed.update(part.base_offset for _, part in parts)
        return parts

    def _add_without_rows(self, batch: bytes, header: BatchHeader) -> None:
        if header.record_count or header.is_control:
            self._write(self._outline.add_verbatim(batch))
        else:
            self._write(self._outline.add_empty(header))

    # -- plain segments --------------------------------------------------------------------------
    def _add_plain(self, whole: bytes, whole_header: BatchHeader) -> None:
        for batch, header in self._remainder(whole, whole_header):
            if header.is_control or not header.record_count or self._aborted.transaction_of(header):
                self._add_without_rows(batch, header)
            else:
                self._add_committed(batch, header)

    def _add_committed(self, batch: bytes, header: BatchHeader) -> None:
        try:
            decoded = decode_batch(batch, header)
        except ValueError as error:
            by_append = has_append_time(header, self._job.log_append_time)
            newest_ms = header.append_timestamp_ms if by_append else header.max_timestamp_ms
            self._undecodable.append(
                UndecodableBatch(header.base_offset, header.next_offset, newest_ms, str(error))
            )
            self._add_without_rows(batch, header)
            return
        if decoded.placeholder is None:
            self._write(self._outline.add_verbatim(batch))
        else:
            self._write(self._outline.add_placeholder(header, decoded.placeholder))
        self._converter.add(decoded)

    # -- sealed segments -------------------------------------------------------------------------
    def _add_sealed(self, source: SealedSource) -> None:
        with reading(self._files, source.paths.parquet) as file:
            sealed = SealedFile(file)
            ExpectedRows(header for _, header in source_batches(self._files, source)).check(sealed)
            self._copy_sealed(source, sealed)

    def _copy_sealed(self, source: SealedSource, sealed: SealedFile) -> None:
        """A batch that loses some of its rows is filled and sealed again. The rows between such
        batches are copied."""
        start_offset = self._job.start_offset
        rows_start = start_offset  # The rows from here on have not been copied yet.
        reusable = ReusableGroups(self._files, source.paths.index, sealed, self._rows.parsers)
        undecodable = {batch.next_offset: batch for batch in sealed.manifest.undecodable}
        filler = PlaceholderFiller(sealed)
        for batch, header in source_batches(self._files, source):
            if self._is_sealed_again(header, sealed):
                self._copy_rows(sealed, reusable, range(rows_start, header.base_offset))
                for rebuilt in filler.batches(batch, header):
                    self._add_plain(rebuilt, parse_header(rebuilt))
                rows_start = header.next_offset
            elif is_placeholder(header) and header.next_offset > start_offset:
                self._write(self._outline.add_placeholder(header, read_placeholder(batch, header)))
            else:
                for part, part_header in self._remainder(batch, header):
                    self._add_without_rows(part, part_header)
                    if part_header.record_count and part_header.next_offset in undecodable:
                        self._undecodable.append(undecodable[part_header.next_offset])
        self._copy_rows(sealed, reusable, range(rows_start, source.end_offset))

    def _is_sealed_again(self, header: BatchHeader, sealed: SealedFile) -> bool:
        job = self._job
        if header.next_offset <= job.start_offset:
            return False
        if erased_offsets(header, job.erased):  # A batch that stayed in the outline may have rows.
            return bool(row_offsets(sealed, header))
        return is_placeholder(header) and header.base_offset < job.start_offset

    def _copy_rows(self, sealed: SealedFile, reusable: ReusableGroups, offsets: range) -> None:
        if not offsets:
            return
        for number in sealed.groups_in(offsets.start, offsets.stop):
            self._converter.flush()
            group = sealed.groups[number]
            is_whole = group.first_offset in offsets and group.next_offset <= offsets.stop
            if is_whole and is_full(group.weight_bytes, self._job.group_bytes):
                self._rows.add_group(sealed, number, partial(reusable.parts_of, number))
            else:
                self._rows.add(
                    self._read_records(sealed, number).between(offsets.start, offsets.stop)
                )
