"""Finds the resources, scopes and log records of an encoded export, and checks its structure and
its limits before anything is stored. Does no I/O.

An export nests three levels::

    request
      ResourceLogs    resource {service.name: cart}
        ScopeLogs     scope "shop.payments", records 0 and 1
        ScopeLogs     scope "shop.stock", record 2

Protobuf's parser would hold the GIL for the whole request. The scan reads only tags and lengths,
and notes where each record begins and ends. For this example, it finds two scopes, with the records
``range(0, 2)`` and ``range(2, 3)``. The caller can then convert any run of records on its own.
"""

from array import array
from bisect import bisect_right
from collections.abc import Generator, Iterator
from itertools import cycle

from msgspec import Struct

from millstream.record.wire import encode_varint
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.rpc.protobuf_fields import delimited_tag, fields

# Collectors send large batches, and drop a batch that is rejected.
EXPORT_BYTES_MAX = 64 * 1024 * 1024
EXPORT_RECORDS_MAX = 4_000_000
# Every record repeats its resource and its scope, so a small export could otherwise fill a disk.
_REPEATED_BYTES_MAX = 1_000_000_000
# The tags of the fields in the request, in a `ResourceLogs` and in a `ScopeLogs`.
_RESOURCE_LOGS = delimited_tag(1)
_RESOURCE = delimited_tag(1)
_SCOPE_LOGS = delimited_tag(2)
_SCOPE = delimited_tag(1)
_LOG_RECORD = delimited_tag(2)
# The scan cycles through these flags, and so yields after every 128 fields (about 0.1 ms).
_STEP = (False,) * 127 + (True,)


class ExportScope(Struct, gc=False):
    """A `ScopeLogs` that has records."""

    # The encoded resource. All scopes of one `ResourceLogs` have the same object.
    resource: memoryview
    encoded: memoryview
    # The indexes of its records in ``ExportLayout.begins`` and ``ExportLayout.ends``.
    records: range


class ExportLayout:
    """The parts of one export. They are kept in arrays, because there may be millions of them."""

    __slots__ = ("_resource_ends", "_resources", "_scope_ends", "_scopes", "begins", "ends")

    def __init__(self) -> None:
        #: Where each log record begins and ends in the request.
        self.begins = array("I")
        self.ends = array("I")
        # The encoded resources and scopes that have records, one after another. They are copied,
        # because Protobuf merges a message that is sent in several parts.
        self._resources = bytearray()
        self._scopes = bytearray()
        # Two numbers per resource or scope: its end position in the buffer above, and the index
        # after its last record.
        self._resource_ends = array("I")
        self._scope_ends = array("I")

    def scan(self, request: memoryview) -> Iterator[None]:
        """Fill the layout, and yield after each short step. Raises ValueError if the request is
        malformed, and ServiceError if it is too large."""
        step_ends = cycle(_STEP)
        resources = self._resources
        repeated_bytes = 0
        for tag, begin, end in fields(request):
            if next(step_ends):
                yield
            if tag != _RESOURCE_LOGS:
                continue
            start = len(resources)
            first = len(self.begins)
            for inner_tag, at, stop in fields(request, begin, end):
                if next(step_ends):
                    yield
                if inner_tag == _RESOURCE:
                    resources += request[at:stop]
                elif inner_tag == _SCOPE_LOGS:
                    repeated_bytes += yield from self._scan_scope(request, at, stop, step_ends)
            count = len(self.begins) - first
            if count:
                self._resource_ends.extend((len(resources), len(self.begins)))
                repeated_bytes += count * (len(resources) - start)
            else:  # a resource without records must not create a topic
                del resources[start:]
            if repeated_bytes > _REPEATED_BYTES_MAX:
                raise _too_large()

    def _scan_scope(
        self, request: memoryview, at: int, size: int, step_ends: Iterator[bool]
    ) -> Generator[None, None, int]:
        """Scan a `ScopeLogs`, and return the bytes of its scope, counted once per record."""
        scopes = self._scopes
        begins = self.begins
        ends = self.ends
        start = len(scopes)
        first = len(begins)
        for tag, begin, end in fields(request, at, size):
            if next(step_ends):
                yield
            if tag == _SCOPE:
                scopes += request[begin:end]
            elif tag == _LOG_RECORD:
                begins.append(begin)
                ends.append(end)
        if len(begins) > EXPORT_RECORDS_MAX:
            raise _too_large()
        count = len(begins) - first
        if count:
            self._scope_ends.extend((len(scopes), len(begins)))
        else:
            del scopes[start:]
        return count * (len(scopes) - start)

    def scopes(self) -> Iterator[ExportScope]:
        """Yield the scopes that ``scan`` found, in their order."""
        resources = memoryview(self._resources)
        scopes = memoryview(self._scopes)
        resource_ends = iter(self._resource_ends)
        scope_ends = iter(self._scope_ends)
        resource_at = scope_at = first = 0
        for resource_end in resource_ends:
            resource = resources[resource_at:resource_end]
            resource_stop = next(resource_ends)
            while first < resource_stop:
                scope_end = next(scope_ends)
                stop = next(scope_ends)
                yield ExportScope(resource, scopes[scope_at:scope_end], range(first, stop))
                scope_at = scope_end
                first = stop
            resource_at = resource_end

    def span_bytes(self, first: int, last: int) -> int:
        """Return the distance from the start of one record to the end of another."""
        return self.ends[last] - self.begins[first]

    def first_records(self, records: range, bytes_max: int, bytes_per_record: int) -> range:
        """Return the first of a scope's records that fit ``bytes_max``, but at least one. Each
        takes ``bytes_per_record`` more than its own size."""

        def size_up_to(last: int) -> int:
            return self.span_bytes(records[0], last) + (last + 1 - records[0]) * bytes_per_record

        if size_up_to(records[-1]) <= bytes_max:
            return records
        return records[: bisect_right(records, bytes_max, lo=1, key=size_up_to)]

    def scope_logs(self, request: bytes, records: range) -> bytes:
        """Return an encoded `ScopeLogs` that has these records of one scope."""
        first = records[0]
        tag_and_length = b"%c%s" % (_LOG_RECORD, encode_varint(self.span_bytes(first, first)))
        return tag_and_length + memoryview(request)[self.begins[first] : self.ends[records[-1]]]


def records_in(scope_logs: bytes) -> list[bytes]:
    """Return the encoded records in a result of ``ExportLayout.scope_logs``."""
    return [
        scope_logs[at:end] for tag, at, end in fields(memoryview(scope_logs)) if tag == _LOG_RECORD
    ]


def _too_large() -> ServiceError:
    return ServiceError(
        Reason.REQUEST_TOO_LARGE,
        f"an export may have at most {EXPORT_RECORDS_MAX} records, and at most "
        f"{_REPEATED_BYTES_MAX} bytes of resources and scopes, counted once per record: send "
        "smaller batches",
    )
