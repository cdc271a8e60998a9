"""Takes a sample of the lines that a rewrite will write, from all of its sources.

The sample never has an aborted, deleted or erased line, because its field names become the names of
columns.
"""

from bisect import bisect_left
from contextlib import suppress

import numpy as np
import pyarrow as pa

from millstream.record import BatchHeader
from millstream_server.logs.columns.buffers import (
    Numbers,
    headers_of,
    numbers_of,
    strings_of,
    taken,
)
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.runtime.system.even_spread import spread_fraction
from millstream_server.runtime.system.interfaces import Files
from millstream_server.schemas.decoding.columns import in_pieces
from millstream_server.schemas.decoding.registry import Schemas
from millstream_server.sealing.parquet.reader import SealedFile
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.decoding import decode_batch
from millstream_server.sealing.rows.from_batches import BatchConverter
from millstream_server.sealing.rows.lines import lines_for
from millstream_server.sealing.rows.schema import Rows
from millstream_server.sealing.worker.files.job_files import reading
from millstream_server.sealing.worker.sources import chosen_batches
from millstream_server.storage.batches.aborted_batches import AbortedBatches
from millstream_server.storage.sealed.jobs import PlainSource, RewriteJob, SealedSource

_LINES_MAX = 1024
# Decoding a batch for each line would take a tenth of the job, so the lines come in clusters. Those
# of a cluster are not adjacent, because adjacent lines often belong to the same request.
_CLUSTER_DISTANCES = [step * (step + 37) // 2 for step in range(16)]
# A sample of long lines has fewer of them.
_BYTES_MAX = 4 * 1024 * 1024


def sample_lines(job: RewriteJob, files: Files, schemas: Schemas) -> RawLines:
    """Return up to 1,024 lines. Raises JobError and RegistryNeeded."""
    sampler = _LineSampler(job, files)
    for source in job.sources:
        if isinstance(source, SealedSource):
            sampler.add_sealed(source)
        else:
            sampler.add_plain(source)
    return sampler.lines(schemas)


def _spread_offsets(job: RewriteJob) -> list[int]:
    """Return evenly spread offsets. A fixed step would miss most lines of a periodic log."""
    offsets = range(max(job.start_offset, job.sources[0].base_offset), job.sources[-1].end_offset)
    chosen = set(offsets[:_LINES_MAX])
    if len(offsets) > _LINES_MAX:
        cluster_count = _LINES_MAX // len(_CLUSTER_DISTANCES)
        starts = (int(spread_fraction(step) * len(offsets)) for step in range(cluster_count))
        indexes = (start + distance for start in starts for distance in _CLUSTER_DISTANCES)
        chosen = {offsets[index % len(offsets)] for index in indexes}
    if job.erased:
        chosen = {offset for offset in chosen if not job.erased.overlapping(offset, offset + 1)}
    return sorted(chosen)


class _LineSampler:
    """Decodes the batches and row groups that have one of the chosen offsets."""

    def __init__(self, job: RewriteJob, files: Files) -> None:
        self._job = job
        self._files = files
        self._offsets = _spread_offsets(job)
        self._aborted = AbortedBatches(job.aborted)
        self._values: list[pa.Array] = []
        self._headers: list[pa.Array] = []
        # Each chosen offset adds its share of the bytes, so that the later sources get theirs.
        self._allowed_bytes = 0

    def add_plain(self, source: PlainSource) -> None:
        converter = BatchConverter(self._add_decoded, log_append_time=False)
        for batch, header in chosen_batches(self._files, source, self._has_chosen_line):
            with suppress(ValueError):  # The rewrite lists the batch as undecodable.
                converter.add(decode_batch(batch, header))
        converter.flush()

    def add_sealed(self, source: SealedSource) -> None:
        with reading(self._files, source.paths.parquet) as file:
            sealed = SealedFile(file)
            for number, group in enumerate(sealed.groups):
                end_offset = min(group.next_offset, source.end_offset)
                chosen = self._chosen_in(group.first_offset, end_offset)
                if chosen:
                    rows = sealed.read(number, (schema.OFFSET, schema.VALUE))
                    indexes = _indexes_of(rows, chosen)
                    headers = sealed.read_header_sets([number]).take(indexes)
                    self._add(taken(rows[schema.VALUE], indexes), headers.to_arrow())

    def lines(self, schemas: Schemas) -> RawLines:
        if not self._values:
            return RawLines.of([])
        headers = HeaderSets.from_arrow(pa.concat_arrays(self._headers))
        values = pa.concat_arrays(self._values)
        keys = pa.nulls(len(values), pa.binary())

        def decode(rows: slice) -> RawLines:
            own = headers.take(rows)
            lines = lines_for(keys[rows], values[rows], own, schemas)
            return RawLines(lines.values, own, is_event=lines.is_event)

        _, first_piece = next(in_pieces(range(len(values)), decode))
        return first_piece

    def _has_chosen_line(self, header: BatchHeader) -> bool:
        if header.is_control or not header.record_count or self._aborted.transaction_of(header):
            return False
        return bool(self._chosen_in(header.base_offset, header.next_offset))

    def _chosen_in(self, start_offset: int, end_offset: int) -> list[int]:
        offsets = self._offsets
        return offsets[bisect_left(offsets, start_offset) : bisect_left(offsets, end_offset)]

    def _add_decoded(self, rows: Rows) -> None:
        offsets = numbers_of(rows[schema.OFFSET])
        indexes = _indexes_of(rows, self._chosen_in(offsets.item(0), offsets.item(-1) + 1))
        self._add(taken(rows[schema.VALUE], indexes), taken(rows[schema.HEADERS], indexes))

    def _add(self, values: pa.Array, headers: pa.Array) -> None:
        bounds, names, header_values = headers_of(headers)
        header_sizes = np.diff(names.bounds[bounds]) + np.diff(header_values.bounds[bounds])
        sizes = np.diff(strings_of(values).bounds) + header_sizes
        self._allowed_bytes += _BYTES_MAX * len(values) // len(self._offsets)
        kept = np.flatnonzero(sizes.cumsum() - sizes < self._allowed_bytes)
        self._allowed_bytes -= int(sizes[kept].sum())
        if len(kept):
            self._values.append(taken(values, kept))
            self._headers.append(taken(headers, kept))


def _indexes_of(rows: Rows, offsets: list[int]) -> Numbers:
    return np.flatnonzero(np.isin(numbers_of(rows[schema.OFFSET]), offsets))
