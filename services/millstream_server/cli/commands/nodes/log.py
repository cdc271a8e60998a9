"""``millstream log dump`` and ``log verify``: read segment files without a running node."""

import mmap
import os
import stat
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from operator import itemgetter
from typing import Annotated, Any

import typer
from msgspec.structs import astuple

from millstream.record import CODEC_NAMES, BatchHeader
from millstream.record.batch import ATTRIBUTE_TRANSACTIONAL, SEQUENCE_MODULUS
from millstream.shared.units.formats import format_timestamp
from millstream_server.archive.manifests.names import ObjectStem
from millstream_server.cli.commands.nodes.segments.evicted import evicted_offsets
from millstream_server.cli.commands.nodes.segments.inspection import InspectedBatch, inspect_segment
from millstream_server.cli.commands.nodes.segments.records import batch_records
from millstream_server.cli.commands.nodes.segments.sealed import (
    SealedFiles,
    outline_of,
    paths_of,
    without_outline,
)
from millstream_server.cli.invocation.failures import (
    EXIT_FAILED,
    CommandError,
    Finished,
    UsageError,
)
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Column, ProgressBar, Table
from millstream_server.cli.records.record_columns import columns_of
from millstream_server.cli.records.record_format import RecordFormat
from millstream_server.cli.records.record_output import RecordWriter
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.model.markers import is_marker, read_marker
from millstream_server.storage.sealed.placeholders import is_placeholder
from millstream_server.storage.segment.names import (
    OUTLINE_SUFFIX,
    PARQUET_SUFFIX,
    SEARCH_INDEX_SUFFIX,
    SegmentName,
)
from millstream_server.storage.segment.segment import LOG_SUFFIX

_FILES = Annotated[
    list[str],
    typer.Argument(
        metavar="FILE", help="Segment files, or folders that are searched for segment files."
    ),
]
_DUMP_COLUMNS = (
    Column("position", "position", right=True),
    Column("first offset", "baseOffset", right=True),
    Column("last offset", "lastOffset", right=True),
    Column("records", "recordCount", right=True),
    Column("bytes", "bytes", right=True),
    Column("codec", "codec"),
    Column("epoch", "leaderEpoch", right=True),
    Column("appended", "appendTime"),
    Column("transaction", "transaction"),
    Column("format", "format", wide=True),
    Column("producer", "producerId", wide=True, right=True),
    Column("producer epoch", "producerEpoch", wide=True, right=True),
    Column("sequence", "baseSequence", wide=True, right=True),
    Column("transaction number", "transactionNumber", wide=True, right=True),
    Column("synced end", "syncedEndOffset", wide=True, right=True),
    Column("problem", "problem"),
)
_VERIFY_COLUMNS = (
    Column("file", "file"),
    Column("batches", "batches", right=True),
    Column("records", "records", right=True),
    Column("bytes", "bytes", right=True),
    Column("first offset", "firstOffset", right=True),
    Column("next offset", "nextOffset", right=True),
    Column("problems", "problemCount", right=True),
)
_FIRST_SEGMENT = SegmentName(0).stem + LOG_SUFFIX
_SEGMENT_SUFFIXES = (LOG_SUFFIX, OUTLINE_SUFFIX)
_PROBLEMS_SHOWN_MAX = 20
_PROGRESS_PERIOD_S = 0.1


def dump(
    invocation: Invocation,
    files: _FILES,
    records: Annotated[
        bool, typer.Option("--records", help="Show records instead of batches.")
    ] = False,
    record_format: Annotated[
        str,
        typer.Option(
            "-f",
            metavar="TEMPLATE",
            help="The output format of a record, as in `millstream consume`.",
        ),
    ] = "%o %T %k %v\\n",
    limit: Annotated[
        int, typer.Option("-n", metavar="N", help="Stop after N batches or records.", min=0)
    ] = 0,
) -> None:
    """Show the batches or the records in segment files.

    The column `transaction` identifies transactional records, and commit and abort markers. With
    --records, the output includes the records of open and aborted transactions. The codec `parquet`
    marks a batch of a sealed segment, whose records are in the Parquet file.
    """
    paths = expand(files)
    _report_evicted(invocation, files, paths)
    if records:
        _dump_records(invocation, paths, record_format, limit)
        return
    rows: list[dict[str, Any]] = []
    for path in paths:
        with mapped(path) as data:
            for batch in inspect_segment(data, decode=False, gaps_allowed=True):
                if limit and len(rows) >= limit:
                    break
                rows.append({"file": path, **batch_object(batch)})
    invocation.output.show(rows, Table(_DUMP_COLUMNS, rows, empty="No batches."))


def _report_evicted(
    invocation: Invocation, files: Sequence[str], paths: Sequence[str]
) -> dict[str, int]:
    """Name the offsets that the given folders lack, and return their logs' local start offsets."""
    evicted = evicted_offsets(paths) if any(map(os.path.isdir, files)) else {}
    for folder, offsets in evicted.items():
        invocation.output.note(
            f"{folder}: offsets {offsets[0]} to {offsets[-1]} are only in the archive, and were "
            "not read"
        )
    return {os.path.abspath(folder): offsets.stop for folder, offsets in evicted.items()}


def _dump_records(
    invocation: Invocation, paths: Sequence[str], record_format: str, limit: int
) -> None:
    output = invocation.output
    try:
        writer = RecordWriter(output, RecordFormat(record_format))
    except ValueError as error:
        raise UsageError(f"-f: {error}") from None
    shown = 0
    for path in paths:
        with mapped(path) as data:
            batches = inspect_segment(data, decode=True, gaps_allowed=True)
            if _is_outline(path):
                batches = SealedFiles(path).filled(data, batches)
            for batch in batches:
                if batch.problem:
                    output.note(f"{path}: at byte {batch.position}: {batch.problem}")
                records = list(batch_records(batch))
                writer.write(columns_of(records[: limit - shown] if limit else records))
                shown += len(records)
                if limit and shown > limit:
                    return


def verify(
    invocation: Invocation,
    files: _FILES,
    shallow: Annotated[
        bool,
        typer.Option(
            "--shallow", help="Check only headers and checksums, without decoding the records."
        ),
    ] = False,
    compacted: Annotated[
        bool,
        typer.Option(
            "--compacted", help="Allow gaps between batches. Compaction does not leave any."
        ),
    ] = False,
) -> None:
    """Check segment files for corruption.

    The command checks the format of each batch, the checksums of its header and payload, the order
    of the offsets, and the records. The exit code is 1 if it finds a problem.
    """
    output = invocation.output
    paths = expand(files)
    local_starts = _report_evicted(invocation, files, paths)
    rows = []
    total = sum(map(_disk_bytes, paths))
    with output.progress("verifying", total, "bytes") as progress:
        before = 0
        for path in paths:
            row = _verify_file(path, not shallow, compacted, progress, before)
            if _is_outline(path):
                _verify_sealed(path, row)
            before += row["bytes"]
            rows.append(row)
    for folder in filter(os.path.isdir, files):
        for path in without_outline(folder):
            if _is_leftover(path, rows):
                output.note(f"{path} remains from an unfinished rewrite, and was not verified")
            else:
                rows.append(_lost_outline(path))
    if not compacted and all(map(os.path.isdir, files)):
        _note_gaps([row for row in rows if not _is_archived(row["file"])], local_starts)
    output.show(rows, Table(_VERIFY_COLUMNS, rows))
    for row in rows:
        if row.get("needsRefresh"):
            output.note(
                f"{row['file']}: the search index is missing, corrupt or outdated; the records are "
                "intact, and a broker rebuilds the index"
            )
    corrupt = [row for row in rows if row["problemCount"]]
    for row in corrupt:
        for problem in row["problems"]:
            output.note(f"{row['file']}: {problem}")
    if corrupt:
        output.note(
            f"{len(corrupt)} of {len(rows)} files are corrupt: at startup, a node truncates an "
            "incomplete write at the end of a log; for other corruption, restore the partition "
            "from a replica or a backup"
        )
        raise Finished(EXIT_FAILED)


def _verify_file(
    path: str, decode: bool, compacted: bool, progress: ProgressBar, before: int
) -> dict[str, Any]:
    batches = records = count = 0
    first: int | None = None
    following: int | None = None
    problems: list[str] = []
    reported = time.monotonic()
    with mapped(path) as data:
        size = len(data)
        for batch in inspect_segment(
            data, decode=decode, gaps_allowed=compacted, first_offset=offset_in_name(path)
        ):
            if batch.problem:
                count += 1
                if len(problems) < _PROBLEMS_SHOWN_MAX:
                    problems.append(f"at byte {batch.position}: {batch.problem}")
            if batch.header is not None:
                batches += 1
                records += batch.header.record_count
                first = batch.header.base_offset if first is None else first
                following = batch.header.next_offset
            if time.monotonic() - reported > _PROGRESS_PERIOD_S:
                reported = time.monotonic()
                progress.set(before + batch.end)
    return {
        "file": path,
        "batches": batches,
        "records": records,
        "bytes": size,
        "firstOffset": first,
        "nextOffset": following,
        "problemCount": count,
        "problems": problems,
    }


def _verify_sealed(path: str, row: dict[str, Any]) -> None:
    """Add the Parquet file and the search index to the result for an outline."""
    row["bytes"] = _disk_bytes(path)
    if row["problemCount"]:
        return
    name = SegmentName.parse(os.path.basename(path).partition(".")[0])
    if name is not None and name.is_sealed and row["nextOffset"] != name.end_offset:
        problem = f"the batches do not end at offset {name.end_offset}, as the file's name states"
    else:
        problem, row["needsRefresh"] = SealedFiles(path).verify()
    if problem:
        row["problemCount"], row["problems"] = 1, [problem]


def _offsets_in_name(path: str) -> tuple[int, int]:
    name = SegmentName.parse(os.path.basename(path).partition(".")[0])
    assert name is not None
    return name.base_offset, name.end_offset


def _is_leftover(parquet_path: str, rows: Sequence[dict[str, Any]]) -> bool:
    """Return True if another segment has offsets of a Parquet file that lacks an outline."""
    base, end = _offsets_in_name(parquet_path)
    return any(
        row["firstOffset"] < end and base < row["nextOffset"]
        for row in rows
        if row["batches"] and os.path.dirname(row["file"]) == os.path.dirname(parquet_path)
    )


def _lost_outline(parquet_path: str) -> dict[str, Any]:
    base, end = _offsets_in_name(parquet_path)
    return {
        "file": parquet_path,
        "batches": 0,
        "records": 0,
        "bytes": os.path.getsize(parquet_path),
        "firstOffset": base,
        "nextOffset": end,
        "problemCount": 1,
        "problems": [f"the outline is missing, and no segment has offsets {base} to {end - 1}"],
    }


def _note_gaps(rows: Sequence[dict[str, Any]], local_starts: dict[str, int]) -> None:
    """Add a problem to each segment of a log's folder whose predecessor is missing."""
    ends = dict(local_starts)
    for row in sorted(rows, key=itemgetter("file")):
        folder = os.path.dirname(os.path.abspath(row["file"]))
        base, _ = _offsets_in_name(row["file"])
        end = ends.pop(folder, base)
        if row["problemCount"] or LogKey.of_folder(os.path.basename(folder)) is None:
            continue
        ends[folder] = max(end, row["nextOffset"] or base)
        if end < base:
            problem = f"the preceding segment, for offsets {end} to {base - 1}, is missing"
            row["problemCount"], row["problems"] = 1, [problem]


def _has_segment_name(path: str) -> bool:
    is_local = path.endswith(_SEGMENT_SUFFIXES) and offset_in_name(path) is not None
    return is_local or _is_archived(path)


def _is_archived(path: str) -> bool:
    """Return True if a file has the name of an outline in an archive."""
    return path.endswith(OUTLINE_SUFFIX) and ObjectStem.parse(path) is not None


def _is_outline(path: str) -> bool:
    """Return True if a file has the name of an outline, or is an outline that was renamed."""
    if _has_segment_name(path):
        return path.endswith(OUTLINE_SUFFIX)
    with mapped(path) as data:
        headers = (batch.header for batch in inspect_segment(data, decode=False))
        return any(header is not None and is_placeholder(header) for header in headers)


def _disk_bytes(path: str) -> int:
    paths = astuple(paths_of(path)) if _is_outline(path) else (path,)
    return sum(map(os.path.getsize, filter(os.path.exists, paths)))


def batch_object(batch: InspectedBatch) -> dict[str, Any]:
    """Convert a batch to a document with the JSON field names of the proto."""
    header = batch.header
    if header is None:
        return {"position": batch.position, "problem": batch.problem}
    codec = CODEC_NAMES.get(header.codec, str(header.codec))
    batch_format = "kafka" if header.is_kafka else "columnar"
    if is_placeholder(header):
        codec, batch_format = "parquet", "sealed"
    return {
        "position": batch.position,
        "bytes": batch.end - batch.position,
        "baseOffset": header.base_offset,
        "lastOffset": header.last_offset,
        "recordCount": header.record_count,
        "codec": codec,
        "format": batch_format,
        "leaderEpoch": header.leader_epoch,
        "appendTimestampMs": header.append_timestamp_ms,
        "appendTime": format_timestamp(header.append_timestamp_ms),
        "baseTimestampMs": header.base_timestamp_ms,
        "maxTimestampMs": header.max_timestamp_ms,
        "producerId": header.producer_id,
        "producerEpoch": header.producer_epoch,
        "baseSequence": header.base_sequence % SEQUENCE_MODULUS,
        "syncedEndOffset": header.synced_end_offset,
        "attributes": header.attributes,
        "transaction": _part_in_transaction(header),
        "transactionNumber": read_marker(header).number if is_marker(header) else None,
        "problem": batch.problem,
    }


def _part_in_transaction(header: BatchHeader) -> str:
    if is_marker(header):
        return "commit" if read_marker(header).committed else "abort"
    return "records" if header.attributes & ATTRIBUTE_TRANSACTIONAL else ""


def expand(files: Sequence[str]) -> list[str]:
    """Replace each folder with its segment files, sorted by name. A folder may also hold other
    ``.log`` files, such as the output of nodes. A sealed segment is listed once, as its outline.
    Raises CommandError."""
    out: list[str] = []
    for path in files:
        try:
            is_folder = stat.S_ISDIR(os.stat(path).st_mode)
        except FileNotFoundError:
            raise CommandError(f"there is no file {path}") from None
        except OSError as error:
            raise _unreadable(error) from None
        if not is_folder and path.endswith((OUTLINE_SUFFIX, PARQUET_SUFFIX, SEARCH_INDEX_SUFFIX)):
            if (outline := outline_of(path)) not in out:
                out.append(outline)
            continue
        if not is_folder:
            _check_is_segment(path)
            out.append(path)
            continue
        found = [
            os.path.join(folder, name)
            for folder, _, names in os.walk(path, onerror=_raise_unreadable)
            for name in names
            if _has_segment_name(name)
        ]
        if not found:
            raise CommandError(f"{path} contains no segment files, such as {_FIRST_SEGMENT}")
        out.extend(sorted(found))
    return out


def _check_is_segment(path: str) -> None:
    """Raise CommandError if neither the name nor the content of a file is that of a segment. One of
    them is enough, because a segment may have been renamed, or its first batch may be corrupt."""
    if path.endswith(LOG_SUFFIX) and offset_in_name(path) is not None:
        return
    with mapped(path) as data:
        if next((batch.header is None for batch in inspect_segment(data, decode=False)), False):
            raise CommandError(
                f"{path} is not a segment file: it does not begin with a batch, and its name is "
                f"not like {_FIRST_SEGMENT}"
            )


def _unreadable(error: OSError) -> CommandError:
    return CommandError(f"{error.filename} cannot be read: {error.strerror}")


def _raise_unreadable(error: OSError) -> None:
    raise _unreadable(error)


def offset_in_name(path: str) -> int | None:
    """Return the base offset in a segment's file name, or None for any other name."""
    stem = os.path.basename(path).partition(".")[0]
    name = SegmentName.parse(stem)
    # A date such as 2026-12-01 parses too, but lacks the padding.
    return name.base_offset if name is not None and name.stem == stem else None


@contextmanager
def mapped(path: str) -> Iterator[memoryview]:
    """Map a file into memory, read-only. Raises OSError."""
    with open(path, "rb") as file:
        if os.fstat(file.fileno()).st_size == 0:
            yield memoryview(b"")
            return
        with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as whole:
            view = memoryview(whole)
            try:
                yield view
            finally:
                view.release()
