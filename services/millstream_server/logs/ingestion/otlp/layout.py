"""Finds the resources, scopes and records of an encoded export, and checks its structure and
its limits before anything is stored. Does no I/O.

An export of any signal nests three levels. This one has logs::

    request
      ResourceLogs    resource {service.name: cart}
        ScopeLogs     scope "shop.payments", records 0 and 1
        ScopeLogs     scope "shop.stock", record 2

Protobuf's parser would hold the GIL for the whole request. The scan reads only the tags and lengths
of the outer two levels, and notes *runs*: consecutive records of one scope that can be converted on
their own. A usual `ScopeLogs` is one run, whose records the parser counts without decoding them.
This example therefore has two runs. A `ScopeLogs` that is large or has unusual fields is read one
field at a time, and divided into several runs.

A small export does not need the scan, which would cost more than its few records. The parser finds
its runs in one step.
"""

from array import array
from collections.abc import Generator, Iterator
from itertools import cycle
from typing import Any

from google.protobuf.message import DecodeError
from msgspec import Struct

from millstream.record.protobuf_fields import delimited_tag, fields
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.ingestion.otlp.message_views import ExportOutline, ScopeOutline
from millstream_server.logs.ingestion.otlp.values import as_list

# Collectors send large batches, and drop a batch that is rejected.
EXPORT_BYTES_MAX = 64 * 1024 * 1024
EXPORT_RECORDS_MAX = 4_000_000
# Every record repeats its resource and its scope, so a small export could otherwise fill a disk.
_REPEATED_BYTES_MAX = 1_000_000_000
# The limits of a run. Only a run with a single record can be larger.
_RUN_BYTES_MAX = 1024 * 1024
_RUN_RECORDS_MAX = 8192
# Reading the few fields of a smaller `ScopeLogs` is cheaper than setting up the parser.
_PARSED_BYTES_MIN = 2 * 1024
# The limits of a small export: its size, and the number of its resources and of each one's scopes.
# With this size, it cannot exceed any of the limits above.
_SMALL_BYTES_MAX = 16 * 1024
_SMALL_MEMBERS_MAX = 16
# The tags of the fields in the request, in a `ResourceLogs` and in a `ScopeLogs`.
_RESOURCE_LOGS = delimited_tag(1)
_RESOURCE = delimited_tag(1)
_SCOPE_LOGS = delimited_tag(2)
_SCOPE = delimited_tag(1)
_LOG_RECORD = delimited_tag(2)
# The scan cycles through these flags, and so yields after every 128 fields (about 0.1 ms).
_STEP = (False,) * 127 + (True,)
# It also yields after each `ScopeLogs` that is larger than this.
_STEP_BYTES = 4 * 1024


class RecordRun(Struct, gc=False):
    """Consecutive records of one scope."""

    # The encoded resource and scope. All runs of one `ResourceLogs` have the same ``resource``
    # object, and all runs of one `ScopeLogs` have the same ``scope`` object.
    resource: memoryview
    scope: memoryview
    # A `ScopeLogs` with ``count`` records. Its other fields must be ignored.
    encoded: memoryview
    count: int


class ExportLayout:
    """The parts of one export. They are kept in arrays, because there may be millions of them."""

    def __init__(self, request: bytes) -> None:
        self._request = memoryview(request)
        self._record_count = 0
        # Where each run begins and ends in the request, and the number of its records.
        self._run_begins = array("I")
        self._run_ends = array("I")
        self._run_counts = array("I")
        # The encoded resources and scopes that have records, one after another. They are copied,
        # because Protobuf merges a message that is sent in several parts.
        self._resources = bytearray()
        self._scopes = bytearray()
        # Two numbers per resource or scope: its end position in the buffer above, and the index
        # after its last run.
        self._resource_ends = array("I")
        self._scope_ends = array("I")

    def scan(self) -> Iterator[None]:
        """Fill the layout, and yield after each short step. Raises ValueError if the request is
        malformed, and ServiceError if it is too large."""
        request = self._request
        step_ends = cycle(_STEP)
        resources = self._resources
        repeated_bytes = 0
        for tag, begin, end in fields(request):
            if next(step_ends):
                yield
            if tag != _RESOURCE_LOGS:
                continue
            start = len(resources)
            first = self._record_count
            for inner_tag, at, stop in fields(request, begin, end):
                if next(step_ends):
                    yield
                if inner_tag == _RESOURCE:
                    resources += request[at:stop]
                elif inner_tag == _SCOPE_LOGS:
                    repeated_bytes += yield from self._scan_scope(at, stop, step_ends)
            count = self._record_count - first
            if count:
                self._resource_ends.extend((len(resources), len(self._run_ends)))
                repeated_bytes += count * (len(resources) - start)
            else:  # a resource without records must not create a topic
                del resources[start:]
            if repeated_bytes > _REPEATED_BYTES_MAX:
                raise _too_large()

    def _scan_scope(
        self, begin: int, end: int, step_ends: Iterator[bool]
    ) -> Generator[None, None, int]:
        """Scan a `ScopeLogs`, and return the bytes of its scope, counted once per record."""
        scopes = self._scopes
        start = len(scopes)
        first = self._record_count
        outline = _usual_outline(self._request[begin:end])
        if outline is None:
            yield from self._scan_fields(begin, end, step_ends)
        else:
            scopes += b"".join(as_list(outline.scope))
            self._add_run(begin, end, len(outline.log_records))
        if end - begin > _STEP_BYTES:
            yield
        if self._record_count > EXPORT_RECORDS_MAX:
            raise _too_large()
        count = self._record_count - first
        if count:
            self._scope_ends.extend((len(scopes), len(self._run_ends)))
        else:
            del scopes[start:]
        return count * (len(scopes) - start)

    def _scan_fields(self, begin: int, end: int, step_ends: Iterator[bool]) -> Iterator[None]:
        """Scan a `ScopeLogs` one field at a time."""
        run_begin = run_end = field_begin = begin
        count = 0
        for tag, value_begin, field_end in fields(self._request, begin, end):
            if next(step_ends):
                yield
            if tag == _SCOPE:
                self._scopes += self._request[value_begin:field_end]
            elif tag == _LOG_RECORD:
                if count == _RUN_RECORDS_MAX or field_end - run_begin > _RUN_BYTES_MAX:
                    self._add_run(run_begin, run_end, count)
                    run_begin = field_begin
                    count = 0
                run_end = field_end
                count += 1
            field_begin = field_end
        self._add_run(run_begin, run_end, count)

    def _add_run(self, begin: int, end: int, count: int) -> None:
        if count:
            self._run_begins.append(begin)
            self._run_ends.append(end)
            self._run_counts.append(count)
            self._record_count += count

    def runs(self) -> Iterator[RecordRun]:
        """Yield the runs that ``scan`` found, in their order."""
        resources = memoryview(self._resources)
        scopes = memoryview(self._scopes)
        resource_ends = iter(self._resource_ends)
        scope_ends = iter(self._scope_ends)
        resource_at = scope_at = resource_stop = scope_stop = 0
        runs = zip(self._run_begins, self._run_ends, self._run_counts, strict=True)
        for index, (begin, end, count) in enumerate(runs):
            if index == resource_stop:
                resource = resources[resource_at : next(resource_ends)]
                resource_at += len(resource)
                resource_stop = next(resource_ends)
            if index == scope_stop:
                scope = scopes[scope_at : next(scope_ends)]
                scope_at += len(scope)
                scope_stop = next(scope_ends)
            yield RecordRun(resource, scope, self._request[begin:end], count)


def runs_if_small(request: bytes) -> list[RecordRun] | None:
    """Return the runs of a small export, or None if the export needs ``ExportLayout``."""
    export = _parsed_if_usual(ExportOutline, request) if len(request) <= _SMALL_BYTES_MAX else None
    if export is None or len(export.resource_logs) > _SMALL_MEMBERS_MAX:
        return None
    runs = []
    for resource_logs in as_list(export.resource_logs):
        outlines = as_list(resource_logs.scope_logs)
        if len(outlines) > _SMALL_MEMBERS_MAX:
            return None
        resource = memoryview(b"".join(as_list(resource_logs.resource)))
        for outline in outlines:
            count = len(outline.log_records)
            if count:
                scope = memoryview(b"".join(as_list(outline.scope)))
                encoded = memoryview(outline.SerializeToString())
                runs.append(RecordRun(resource, scope, encoded, count))
    return runs


def _usual_outline(scope_logs: memoryview) -> Any:
    """Parse a `ScopeLogs` as a ``ScopeOutline``. Returns None if it is tiny, too large for a run,
    or unusual."""
    if not _PARSED_BYTES_MIN <= len(scope_logs) <= _RUN_BYTES_MAX:
        return None
    outline = _parsed_if_usual(ScopeOutline, scope_logs)
    if outline is None or len(outline.log_records) > _RUN_RECORDS_MAX or len(outline.scope) > 1:
        return None
    return outline


def _parsed_if_usual(view: Any, data: bytes | memoryview) -> Any:
    """Parse a message as a view. Returns None if it is malformed, or if the parser and ``fields``
    might disagree about it, as they do about groups."""
    try:
        outline = view.FromString(data)
    except DecodeError:
        return None
    outline.DiscardUnknownFields()
    return outline if outline.ByteSize() == len(data) else None


def records_in(scope_logs: bytes | memoryview) -> list[bytes]:
    """Return the encoded records of a run."""
    data = memoryview(scope_logs)
    outline = _usual_outline(data)
    if outline is not None:
        return as_list(outline.log_records)
    return [bytes(data[at:end]) for tag, at, end in fields(data) if tag == _LOG_RECORD]


def divided(run: RecordRun, records_max: int) -> Iterator[RecordRun]:
    """Divide a run into runs of at most ``records_max`` records."""
    records = records_in(run.encoded)
    for first in range(0, len(records), records_max):
        part = records[first : first + records_max]
        encoded = ScopeOutline(log_records=part).SerializeToString()
        yield RecordRun(run.resource, run.scope, memoryview(encoded), len(part))


def _too_large() -> ServiceError:
    return ServiceError(
        Reason.REQUEST_TOO_LARGE,
        f"an export may have at most {EXPORT_RECORDS_MAX} records, and at most "
        f"{_REPEATED_BYTES_MAX} bytes of resources and scopes, counted once per record: send "
        "smaller batches",
    )
