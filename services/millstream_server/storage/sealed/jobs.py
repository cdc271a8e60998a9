"""The jobs that a broker sends to its sealing workers, and their results.

A job changes no file except its targets, so it can be retried. It writes and syncs the targets, and
the broker renames them. A job that fails returns ``Failed`` and leaves no target behind.
"""

from enum import Enum

from msgspec import Struct, msgpack

from millstream_metadata.clock.timeline import Timeline
from millstream_server.storage.model.aborted import AbortedTransaction
from millstream_server.storage.model.erased_offsets import ErasedOffsets, ErasedRun
from millstream_server.storage.sealed.cached import CachedRanges, MissingRanges, Range


class SealedPaths(Struct, frozen=True):
    """The files of a sealed segment."""

    outline: str
    parquet: str
    index: str


class PlainSource(Struct, frozen=True, tag=True):
    """A rolled segment that is not sealed."""

    path: str
    size_bytes: int
    base_offset: int
    end_offset: int


class SealedSource(Struct, frozen=True, tag=True):
    """A sealed segment. Rows at or above ``end_offset`` were truncated, and are ignored."""

    paths: SealedPaths
    base_offset: int
    end_offset: int


Source = PlainSource | SealedSource


class RewriteJob(Struct, frozen=True, tag=True):
    """Writes consecutive segments as one sealed segment, which covers all their offsets. This
    seals, merges and trims them, and replaces unusable indexes and outdated columns.

    The sources must end at or below the last stable offset.
    """

    sources: tuple[Source, ...]
    target: SealedPaths
    # The topic's original timestamp type.
    log_append_time: bool
    producer_expiry_ms: int
    # The aborted transactions that overlap the plain sources.
    aborted: tuple[AbortedTransaction, ...] = ()
    # The records below this offset are removed.
    start_offset: int = 0
    # Producers whose latest headers in the sources are no longer needed: they have expired, or have
    # five later batches below the high watermark.
    superseded_producers: frozenset[int] = frozenset()
    # The target size of the keys and values in a row group.
    group_bytes: int = 4 * 1024 * 1024
    # These records are removed too, whether they are committed or aborted.
    erased: ErasedOffsets = ErasedOffsets()
    # The Parquet file before the sources. Similar lines get its field columns, so that a later
    # merge can copy the row groups of both. It is ignored if it cannot be read.
    previous_parquet: str | None = None
    # The topic's ``ParserSet``, encoded. None: the parsers that the last sealed source records.
    parsers: bytes | None = None
    # Measures how long each producer has been silent. With the default, no producer expires.
    now: Timeline = Timeline(0, is_stale=True)
    # The target already has another replica's Parquet file and index. The job writes only the
    # outline, and fails with BAD_OUTPUT unless the file has exactly the records of the sources.
    has_copy: bool = False
    # The revision of the schema registry, and the registry itself if the worker has asked for it.
    schema_revision: int = 0
    schema_registry: bytes = b""


class Rewritten(Struct, frozen=True, tag=True):
    """The sizes of a new sealed segment."""

    outline_bytes: int
    parquet_bytes: int
    index_bytes: int
    # The number of rows, and ``ParquetManifest.record_bytes``.
    record_count: int
    record_bytes: int
    # True if a record names a schema that the job's revision of the registry lacks.
    met_unknown_schema: bool = False


class NeedsRegistry(Struct, frozen=True, tag=True):
    """The rewrite must run again with its ``schema_registry``."""


class UnsealJob(Struct, frozen=True, tag=True):
    """Writes a sealed segment as a plain segment file with the same offsets."""

    source: SealedSource
    target_path: str


class EraseJob(Struct, frozen=True, tag=True):
    """Copies a plain segment without the erased records and those below ``start_offset``. The copy
    stays plain, so the source may extend beyond the last stable offset."""

    source: PlainSource
    target_path: str
    start_offset: int
    erased: ErasedOffsets


class Unsealed(Struct, frozen=True, tag=True):
    """The size of a new plain segment."""

    size_bytes: int


class FindErasedJob(Struct, frozen=True, tag=True):
    """Checks whether a segment still has any of the erased records. It needs no search index."""

    source: Source
    erased: ErasedOffsets


class FoundErased(Struct, frozen=True, tag=True):
    """The result of a ``FindErasedJob``."""

    is_found: bool


class FillJob(Struct, frozen=True, tag=True):
    """Replaces the placeholders among some framed batches of an outline."""

    parquet_path: str
    frames: bytes
    # If true, the result ends before the first placeholder that begins in another row group.
    single_group: bool = False


class Filled(Struct, frozen=True, tag=True):
    """Framed batches with the same offsets. One placeholder may have become several batches."""

    frames: bytes


class DivideJob(Struct, frozen=True, tag=True):
    """Divides an archived segment into pieces. It reads the outline and the Parquet footer."""

    outline: CachedRanges
    parquet: CachedRanges
    base_offset: int
    end_offset: int
    # The topic's original timestamp type.
    log_append_time: bool


class SegmentPiece(Struct, frozen=True, array_like=True, gc=False):
    """Batches of an archived segment that are downloaded together: about a row group."""

    base_offset: int
    end_offset: int
    # The largest timestamp, or None if the batches have no records.
    newest_ms: int | None
    outline: Range
    rows: Range


class Divided(Struct, frozen=True, tag=True):
    """Pieces that cover exactly the offsets of a segment."""

    pieces: tuple[SegmentPiece, ...]


class FillPieceJob(Struct, frozen=True, tag=True):
    """Rebuilds batches from ``offset`` on, until they have ``bytes_min`` or the piece ends."""

    outline: CachedRanges
    parquet: CachedRanges
    piece: SegmentPiece
    offset: int
    # The local log's start. After an unclean election, the archive may have other records above it.
    end_offset: int
    bytes_min: int


class NotCached(Struct, frozen=True, tag=True):
    """The job must run again after a download."""

    missing: MissingRanges


class VerifyJob(Struct, frozen=True, tag=True):
    """Verifies every byte of a sealed segment, at once or in steps. The step that begins at row
    group 0 includes the outline and the index."""

    paths: SealedPaths
    first_group: int = 0
    # The step ends after the row group with which it reaches this many bytes.
    bytes_max: int | None = None


class Verified(Struct, frozen=True, tag=True):
    """The records are intact, as far as the step has read."""

    read_bytes: int
    # The ``first_group`` of the next step, or None after the last.
    next_group: int | None
    # True if the index is missing, corrupt or outdated, or an older parser derived the columns.
    needs_refresh: bool


class FailureKind(Enum):
    """Why a job failed."""

    # A source is corrupt. No other kind means that records are at risk.
    CORRUPT = "corrupt"
    MISSING = "missing"
    DISK_FULL = "disk full"
    NEWER_FORMAT = "newer format"
    IO = "I/O error"
    # A target did not read back as it was written. The sources are intact.
    BAD_OUTPUT = "bad output"


class Failed(Struct, frozen=True, tag=True):
    """A failed job, and the file that caused the failure."""

    kind: FailureKind
    path: str
    message: str
    # The number of the OSError, or 0.
    errno: int = 0


Job = (
    RewriteJob
    | UnsealJob
    | EraseJob
    | FindErasedJob
    | FillJob
    | DivideJob
    | FillPieceJob
    | VerifyJob
)
Result = (
    Rewritten
    | NeedsRegistry
    | Unsealed
    | FoundErased
    | Filled
    | Divided
    | NotCached
    | Verified
    | Failed
)

_JOBS: msgpack.Decoder[Job] = msgpack.Decoder(
    Job, dec_hook=lambda _, runs: ErasedOffsets(map(ErasedRun._make, runs))
)
_RESULTS: msgpack.Decoder[Result] = msgpack.Decoder(Result)


def encode(message: Job | Result) -> bytes:
    """Encode a job or a result for another process of the same version."""
    return msgpack.encode(message, enc_hook=lambda erased: erased.runs)


def decode_job(data: bytes) -> Job:
    """Decode the output of ``encode``."""
    return _JOBS.decode(data)


def decode_result(data: bytes) -> Result:
    """Decode the output of ``encode``."""
    return _RESULTS.decode(data)
