"""Rewrites a downloaded copy as a faulty leader would have sealed it: with valid checksums and a
matching index, but with other records."""

from contextlib import closing

import pyarrow as pa

from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS
from millstream_server.schemas.decoding.registry import NO_SCHEMAS
from millstream_server.sealing.format_changes.schema_changes import CurrentNotes
from millstream_server.sealing.parquet.reader import SealedFile
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.groups import RecordRows
from millstream_server.sealing.worker.files.job_files import writing
from millstream_server.sealing.worker.row_output import RowOutput
from millstream_server.storage.sealed.jobs import RewriteJob
from tests.fakes.memory_files import MemoryFiles

# The columns of each field. A file cannot store times that contradict each other.
_FIELDS = (
    (schema.VALUE,),
    (schema.KEY,),
    (schema.TIMESTAMP, schema.SORT_TIME, schema.CREATE_TIME),
    (schema.LEADER_EPOCH,),
)


def forge_copy(disk: MemoryFiles, job: RewriteJob, number: int) -> bool:
    """Change one field of one record in the job's copy. ``number`` selects both. Return False if
    the copy has no records."""
    scratch = MemoryFiles()
    with closing(scratch.open("/copy", create=True)) as file:
        file.write(0, (disk.content(job.target.parquet),))
        copy = SealedFile(file)
        groups = [copy.read_records(group) for group in range(len(copy.groups))]
    if not groups:
        return False
    with writing(scratch, "/parquet") as parquet, writing(scratch, "/index") as index:
        notes = CurrentNotes(NO_SCHEMAS)
        output = RowOutput(parquet, index, (), job.group_bytes, NO_PARSERS, notes)
        output.add(_forged(RecordRows.concatenated(groups), number))
        output.finish(copy.manifest.undecodable)
    disk.damage(job.target.parquet, scratch.content("/parquet"))
    disk.damage(job.target.index, scratch.content("/index"))
    return True


def _forged(records: RecordRows, number: int) -> RecordRows:
    columns = dict(records.columns)
    for name in _FIELDS[number % len(_FIELDS)]:
        cells = columns[name].to_pylist()
        row = number % len(cells)
        cells[row] = cells[row] + 1 if isinstance(cells[row], int) else b"forged"
        columns[name] = pa.array(cells, columns[name].type)
    return records._replace(columns=columns)
