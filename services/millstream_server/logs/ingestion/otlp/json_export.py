"""Converts a logs export from OTLP/JSON to Protobuf. Does no I/O.

As with Protobuf, an invalid record does not fail the export: it is left out, and the response
counts it in the partial success. An invalid resource or scope does the same for all its records.
OTLP requires that unknown fields are ignored. The response warns of the first one, because a
misspelled name loses data.
"""

import json
from collections.abc import Callable
from typing import Any

from opentelemetry.proto.collector.logs.v1 import logs_service_pb2 as otlp

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.ingestion.otlp.json_cursor import JsonCursor
from millstream_server.logs.ingestion.otlp.json_to_wire import (
    UnknownField,
    delimited,
    message_bytes,
)
from millstream_server.logs.ingestion.otlp.layout import EXPORT_RECORDS_MAX

# The limit of one record, resource or scope, which is parsed in one step.
PARSED_BYTES_MAX = 4 * 1024 * 1024
# Python cannot convert messages of any depth. This is deeper than the 100 levels that Protobuf's
# parser allows, so the broker replaces every value that was pruned here, and warns of it.
_DEPTH_MAX = 104
# The repeated fields that lead from the request to a log record.
_NESTING = ("resource_logs", "scope_logs", "log_records")
_SHARED = ("resource", "scope")
# Shippers may pass on control characters without escaping them.
_parse = json.JSONDecoder(strict=False).decode


class JsonExport:
    """One export."""

    def __init__(self, body: bytes, is_abandoned: Callable[[], bool] = lambda: False) -> None:
        """Convert the request. Raises ServiceError if it is malformed or has only invalid
        records, and as soon as ``is_abandoned`` returns True."""
        #: The number of records that were left out, and the reason for the first.
        self.rejected, self.first_problem = 0, ""
        self._is_abandoned = is_abandoned
        self._members = 0
        self._warning = ""
        cursor = JsonCursor(body)
        try:
            request, count = self._group(cursor, otlp.ExportLogsServiceRequest.DESCRIPTOR)
            cursor.end()
        except ValueError as error:
            raise ServiceError(
                Reason.INVALID_REQUEST,
                f"the body is not an ExportLogsServiceRequest in JSON: {error}",
            ) from None
        if self.rejected and not count:
            raise ServiceError(Reason.INVALID_REQUEST, self.first_problem)
        self._request = bytes(request)

    def take_request(self) -> bytes:
        """Return the serialised request, and stop holding it."""
        request, self._request = self._request, b""
        return request

    def response(self, data: bytes) -> otlp.ExportLogsServiceResponse:
        """Parse the serialised response, and add the records and fields that were left out."""
        response = otlp.ExportLogsServiceResponse.FromString(data)
        partial = response.partial_success
        if self.rejected:
            partial.rejected_log_records += self.rejected
            partial.error_message = self.first_problem
        if self._warning:
            partial.error_message = "; ".join(filter(None, (partial.error_message, self._warning)))
        return response

    def _group(self, cursor: JsonCursor, descriptor: Any) -> tuple[bytearray, int]:
        """Convert the request, a `ResourceLogs` or a `ScopeLogs`, and count its valid records."""
        fields = {
            name: field for field in descriptor.fields for name in (field.name, field.json_name)
        }
        out, count, valid = bytearray(), 0, True
        unknown, has_members = None, False
        for name in cursor.names():
            field = fields.get(name)
            if field is not None and field.name in _NESTING:
                count += self._add_members(cursor, field, out)
                has_members = True
            elif field is not None and field.name in _SHARED:
                valid &= self._add_message(cursor.value(), field, out)
            else:
                unknown = unknown or name
                is_null = bytes(cursor.value()[:5]) == b"null"
                if field is None and not is_null and not self._warning:
                    self._warning = str(UnknownField(descriptor, name))
        # Plain JSON lines are not stored, so a shipper that posts them must get an error.
        if unknown and not has_members and descriptor is otlp.ExportLogsServiceRequest.DESCRIPTOR:
            raise ValueError(f"it has the field {unknown!r}, but no resourceLogs")
        if valid:
            return out, count
        self.rejected += count
        return bytearray(), 0

    def _add_members(self, cursor: JsonCursor, field: Any, out: bytearray) -> int:
        count = 0
        for _ in cursor.elements():
            if self._is_abandoned():
                raise ServiceError(Reason.UNAVAILABLE, "the sender has disconnected")
            self._members += 1
            if self._members > EXPORT_RECORDS_MAX:
                raise ServiceError(
                    Reason.REQUEST_TOO_LARGE,
                    f"an export in JSON may have at most {EXPORT_RECORDS_MAX} records, scopes and "
                    "resources: send smaller batches",
                )
            if field.name != _NESTING[-1]:
                member, records = self._group(cursor, field.message_type)
                out += delimited(field.number, member)
                count += records
            elif self._add_message(cursor.value(), field, out):
                count += 1
            else:
                self.rejected += 1
        return count

    def _add_message(self, text: memoryview, field: Any, out: bytearray) -> bool:
        """Convert a record, a resource or a scope. Returns False if it is invalid."""
        try:
            if len(text) > PARSED_BYTES_MAX:
                raise ValueError(f"it has {len(text)} bytes, and the limit is {PARSED_BYTES_MAX}")
            try:
                out += self._field_bytes(field, text)
            except RecursionError:
                out += self._field_bytes(field, JsonCursor(bytes(text)).pruned(_DEPTH_MAX))
        except (ValueError, RecursionError) as error:
            why = "it is nested too deeply" if isinstance(error, RecursionError) else error
            problem = f"invalid {field.message_type.name} in JSON: {why}"
            self.first_problem = self.first_problem or problem
            return False
        return True

    def _field_bytes(self, field: Any, text: bytes | memoryview) -> bytes:
        document = _parse(str(text, "utf-8", "surrogateescape"))
        if document is None:
            return b""
        return delimited(field.number, self._encode(field.message_type, document))

    def _encode(self, descriptor: Any, document: object) -> bytes:
        try:
            return message_bytes(descriptor, document, strict=not self._warning)
        except UnknownField as unknown:
            self._warning = str(unknown)
            return message_bytes(descriptor, document, strict=False)
