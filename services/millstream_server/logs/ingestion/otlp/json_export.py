"""Gives an export in OTLP/JSON the structure of a Protobuf export. Does no I/O.

Resources and scopes become Protobuf. Records keep their text until they are converted to lines.
As with Protobuf, an invalid resource or scope does not fail the export: its records are left out,
and the response counts them in the partial success.
"""

from collections.abc import Callable
from functools import cache
from typing import Any

import msgspec

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.ingestion.json_cursor import PARSED_BYTES_MAX, RUN_BYTES_MAX, JsonCursor
from millstream_server.logs.ingestion.otlp.json_messages import JsonMessages
from millstream_server.logs.ingestion.otlp.json_to_wire import (
    UnknownField,
    delimited,
)
from millstream_server.logs.ingestion.otlp.layout import EXPORT_RECORDS_MAX
from millstream_server.logs.ingestion.otlp.message_views import ScopeOutline
from millstream_server.logs.ingestion.otlp.signals import Signal
from millstream_server.runtime.text.field_names import quoted_name

_SHARED = ("resource", "scope")
_split_elements = msgspec.json.Decoder(list[msgspec.Raw]).decode


class WithJsonRecords(bytes):
    """A serialised request in which each record is JSON text."""

    __slots__ = ()


@cache
def _fields_by_name(descriptor: Any) -> dict[str, Any]:
    return {name: field for field in descriptor.fields for name in (field.name, field.json_name)}


class JsonExport:
    """One export."""

    def __init__(
        self, signal: Signal, body: bytes, is_abandoned: Callable[[], bool] = lambda: False
    ) -> None:
        """Convert the request. Raises ServiceError if it is malformed or has only invalid
        records, and as soon as ``is_abandoned`` returns True."""
        #: The number of records that were left out, and the reason for the first.
        self.rejected = 0
        self.first_problem = ""
        self._signal = signal
        self._is_abandoned = is_abandoned
        self._members = 0
        self._messages = JsonMessages()
        cursor = JsonCursor(body)
        try:
            request, count = self._group(cursor, signal.request)
            cursor.end()
        except ValueError as error:
            raise ServiceError(
                Reason.INVALID_REQUEST,
                f"the body is not an {signal.request.name} in JSON: {error}",
            ) from None
        if self.rejected and not count:
            raise ServiceError(Reason.INVALID_REQUEST, self.first_problem)
        self._request: bytes = WithJsonRecords(request)

    @property
    def unknown_field(self) -> str:
        """The warning about the first unknown field outside of the records, if there is one."""
        return self._messages.warning

    def take_request(self) -> bytes:
        """Return the serialised request, and stop holding it."""
        request = self._request
        self._request = b""
        return request

    def response(self, data: bytes) -> Any:
        """Parse the serialised response, and add the records and fields that were left out."""
        rejected, message = self._signal.partial_success(data)
        own_problem = self.first_problem if self.rejected else ""
        return self._signal.response(
            rejected + self.rejected, own_problem, message, self._messages.warning
        )

    def _group(self, cursor: JsonCursor, descriptor: Any) -> tuple[bytearray, int]:
        """Convert the request, a `ResourceLogs` or a `ScopeLogs`, and count its records."""
        signal = self._signal
        fields = _fields_by_name(descriptor)
        out = bytearray()
        count = 0
        valid = True
        unknown = None
        has_members = False
        for name in cursor.names():
            field = fields.get(name)
            if field in (signal.resources, signal.scopes, signal.records):
                add = self._add_records if field is signal.records else self._add_groups
                count += add(cursor, field, out)
                has_members = True
            elif field is not None and field.name in _SHARED:
                valid &= self._add_message(cursor.value(), field, out)
            else:
                unknown = unknown or name
                is_null = bytes(cursor.value()[:5]) == b"null"
                if field is None and not is_null and not self._messages.warning:
                    self._messages.warning = str(UnknownField(descriptor, name))
        # Plain JSON lines are not stored, so a shipper that posts them must get an error.
        if unknown and not has_members and descriptor is signal.request:
            expected = signal.resources.json_name
            raise ValueError(f"it has the field {quoted_name(unknown)}, but no {expected}")
        if valid:
            return out, count
        self.rejected += count
        return bytearray(), 0

    def _add_groups(self, cursor: JsonCursor, field: Any, out: bytearray) -> int:
        count = 0
        for _ in cursor.elements():
            self._count_members(1)
            member, records = self._group(cursor, field.message_type)
            out += delimited(field.number, member)
            count += records
        return count

    def _add_records(self, cursor: JsonCursor, field: Any, out: bytearray) -> int:
        count = 0
        for run in cursor.runs():
            if len(run) <= RUN_BYTES_MAX and run[0] in b"{[":
                texts = _elements_of(run)
                self._count_members(len(texts))
                out += ScopeOutline(log_records=texts).SerializeToString()
                count += len(texts)
                continue
            self._count_members(1)
            if self._add_message(run, field, out):
                count += 1
            else:
                self.rejected += 1
        return count

    def _count_members(self, count: int) -> None:
        if self._is_abandoned():
            raise ServiceError(Reason.UNAVAILABLE, "the sender has disconnected")
        self._members += count
        if self._members > EXPORT_RECORDS_MAX:
            raise ServiceError(
                Reason.REQUEST_TOO_LARGE,
                f"an export in JSON may have at most {EXPORT_RECORDS_MAX} records, scopes and "
                "resources: send smaller batches",
            )

    def _add_message(self, text: memoryview, field: Any, out: bytearray) -> bool:
        """Add a record, a resource or a scope. Returns False if it is invalid."""
        if bytes(text[:5]) == b"null":
            return True
        if field is self._signal.records and len(text) <= PARSED_BYTES_MAX:
            out += delimited(field.number, bytes(text))
            return True
        try:
            out += delimited(field.number, self._messages.encode(field.message_type, text))
        except ValueError as error:
            self.first_problem = self.first_problem or str(error)
            return False
        return True


def _elements_of(run: memoryview) -> list[bytes]:
    """Return the text of each element in a result of ``JsonCursor.runs``."""
    array = b"[" + run + b"]"
    try:
        return list(map(bytes, _split_elements(array)))
    except msgspec.DecodeError, RecursionError:  # An invalid record is rejected alone, later.
        cursor = JsonCursor(array)
        return [bytes(cursor.value()) for _ in cursor.elements()]
