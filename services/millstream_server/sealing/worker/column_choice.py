"""Chooses the field columns of a rewrite, from a sample of all its lines.

A merge must parse the rows that lack one of its columns, so the files of a log should have the same
columns. But two samples of one log give slightly different choices. The columns of the sources,
or else of the previous file, are therefore *established*, and a sample only revises them.

For example, a field on 4 % of the lines keeps an established column, although it would not get a
new one. If all columns are taken, a field on 6 % of the lines does not displace it, but a field on
half of them does. Fields come in bursts, so a column also stays while one sampled line has its
field and the file has room for all columns. A column without such a line is removed, because its
name would otherwise outlive the erasure of the lines with that field.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from millstream_server.logs.columns.table import Cells
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.runtime.system.interfaces import Files
from millstream_server.sealing.columns.choice import choose_columns
from millstream_server.sealing.columns.schema import FieldColumn, Kind, columns_for, merged_columns
from millstream_server.sealing.format_changes.schema_changes import CurrentNotes
from millstream_server.sealing.parquet.derived import field_columns
from millstream_server.sealing.parquet.layout import STORED
from millstream_server.sealing.parquet.reader import SealedFile
from millstream_server.sealing.rows.groups import is_full
from millstream_server.sealing.worker.files.job_files import JobError, reading
from millstream_server.sealing.worker.sampling import sample_lines
from millstream_server.storage.sealed.jobs import RewriteJob, SealedSource

# If sources with this share of the offsets have the same columns, a merge takes no sample.
_AGREEING_SHARE_MIN = 0.9
# The share of the lines with which a column stays although others wait, and with which a field
# displaces others.
_KEEPING_SHARE_MIN = 0.02
_DISPLACING_SHARE_MIN = 0.25
# A text field keeps its column while each value occurs this often in the sample, on average.
_LINES_PER_VALUE_MIN = 2


class _SourceColumns(NamedTuple):
    """The field columns and parsers that the sealed sources of a job record."""

    #: The columns and the row count of each source whose row groups may be copied.
    known: list[tuple[list[FieldColumn], int]]
    #: The encoded parsers of all sealed sources.
    rules: set[bytes]


def columns_for_job(
    job: RewriteJob, files: Files, parsers: ParserSet, notes: CurrentNotes
) -> list[FieldColumn]:
    """Return the field columns of a job's target. Raises JobError and RegistryNeeded."""
    sources = _source_columns(job, files, notes)
    established: list[FieldColumn] = []
    if sources is not None and sources.known:
        established = merged_columns(sources.known, STORED.names, parsers)
        agreeing_rows = sum(
            row_count for columns, row_count in sources.known if columns == established
        )
        offset_count = job.sources[-1].end_offset - job.sources[0].base_offset
        # The lines of a source that was sealed with other parsers may have new fields.
        has_same_parsers = sources.rules == {parsers.encoded}
        if has_same_parsers and agreeing_rows >= _AGREEING_SHARE_MIN * offset_count:
            return established
    elif sources is not None and job.previous_parquet:
        with suppress(JobError), reading(files, job.previous_parquet) as file:
            established = field_columns(SealedFile(file)) or []
    sample = sample_lines(job, files, notes.schemas).with_parsers(parsers)
    if not len(sample):
        return columns_for({}, STORED.names)
    return revised_columns(established, sample)


def revised_columns(established: Sequence[FieldColumn], sample: RawLines) -> list[FieldColumn]:
    """Return the columns for lines like the sample, with as few changes as are worthwhile."""
    lines = ParsedLines(sample)
    chosen = choose_columns(lines, STORED.names)
    if not established or chosen == list(established):
        return chosen
    old = {column.field: column.kind for column in established}
    new = {column.field: column.kind for column in chosen}
    cells = lines.table_to_store(sorted(old.keys() ^ new.keys())).columns
    counts = {field: _count_lines(cells[field]) for field in cells}
    added = [field for field in new if field not in old]
    displacing = [field for field in added if counts[field] >= _DISPLACING_SHARE_MIN * len(sample)]
    kept = [
        field
        for field in old
        if field not in new
        and counts[field] >= _KEEPING_SHARE_MIN * len(sample)
        and (
            old[field] != "text"
            or counts[field] >= _LINES_PER_VALUE_MIN * _count_values(cells[field])
        )
    ]
    kept.sort(key=counts.__getitem__, reverse=True)
    shared = [field for field in new if field in old]
    fading = [field for field in old if 0 < counts.get(field, 0) < _KEEPING_SHARE_MIN * len(sample)]
    fields = (*displacing, *shared, *kept, *added, *fading)
    kinds = {field: _kind(old, new, field) for field in fields}
    return columns_for(kinds, STORED.names, sample.parsers)


def _source_columns(job: RewriteJob, files: Files, notes: CurrentNotes) -> _SourceColumns | None:
    """Return None for a trim or an erasure, because a column's name may come from a removed
    line."""
    if job.erased:
        return None
    known = []
    rules = set()
    for source in job.sources:
        if isinstance(source, SealedSource):
            with reading(files, source.paths.parquet) as file:
                sealed = SealedFile(file)
                columns = field_columns(sealed)
                # The columns of a stale row group were chosen for other lines.
                current = [
                    group for number, group in enumerate(sealed.groups) if notes.of(sealed, number)
                ]
            if sealed.groups_in(0, job.start_offset):
                return None
            rules.add(sealed.manifest.parser.rules)
            weight_bytes = sum(group.weight_bytes for group in current)
            if columns is not None and is_full(weight_bytes, job.group_bytes):
                known.append((columns, sum(group.row_count for group in current)))
    return _SourceColumns(known, rules)


def _kind(old: dict[str, Kind], new: dict[str, Kind], field: str) -> Kind:
    """A sample may lack the few numbers with a fraction."""
    if field not in new or (old.get(field) == "float" and new[field] == "integer"):
        return old[field]
    return new[field]


def _count_lines(cells: Cells) -> int:
    return int(cells.test(lambda readings: readings.exists).certain.sum())


def _count_values(cells: Cells) -> int:
    return len(set(cells.codes.tolist()))
