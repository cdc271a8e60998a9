"""Validates the parameters and the body of an upload. This module does no I/O.

All limits are checked before the first line is stored, so a rejected upload can be sent again in
another way without duplicates.
"""

from datetime import UTC, tzinfo
from urllib.parse import parse_qsl

from millstream.v1.line_service_pb2 import WriteLinesRequest
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.entries.decompression import CorruptInputError, Decompressor
from millstream_server.logs.entries.encodings import is_binary
from millstream_server.logs.formats.time_zones import zone_named
from millstream_server.logs.ingestion.text.json_array import (
    NotAnArrayError,
    array_lines,
    may_be_array,
)
from millstream_server.runtime.text.field_names import quoted_name

TEXT_BYTES_MAX = 64 * 1024 * 1024
# Every record repeats its key and headers, so a small upload could otherwise fill a disk.
LINES_MAX = 1_000_000

_PARAMETERS = ("topic", "service", "host", "timezone")
_PARAMETER_BYTES_MAX = 255
_SLICE_BYTES = 256 * 1024


def too_large(limit: str) -> ServiceError:
    """Return the error for an upload that exceeds a limit."""
    return ServiceError(
        Reason.REQUEST_TOO_LARGE,
        f"the upload exceeds {limit}, and nothing was stored: send large files with "
        "'millstream ship FILE'",
    )


def request_of(query: bytes) -> WriteLinesRequest:
    """Convert the query of a URL to a request without text. Raises ServiceError."""
    try:
        pairs = parse_qsl(query.decode(), keep_blank_values=True, errors="strict")
    except UnicodeDecodeError:
        raise ServiceError(Reason.INVALID_REQUEST, "the parameters are not UTF-8") from None
    request = WriteLinesRequest()
    for name, value in pairs:
        if name not in _PARAMETERS:
            problem = f"the parameter {quoted_name(name)} is unknown: use {', '.join(_PARAMETERS)}"
            raise ServiceError(Reason.INVALID_REQUEST, problem)
        if getattr(request, name):
            raise ServiceError(Reason.INVALID_REQUEST, f"the parameter {name} is given twice")
        setattr(request, name, value)
    # In a query, the sign of +02:00 stands for a space.
    request.timezone = request.timezone.replace(" ", "+")
    return request


def check_parameters(request: WriteLinesRequest) -> None:
    """Raise ServiceError if a parameter is too long."""
    for name in _PARAMETERS:
        if len(getattr(request, name).encode()) > _PARAMETER_BYTES_MAX:
            problem = f"{name} has more than {_PARAMETER_BYTES_MAX} bytes"
            raise ServiceError(Reason.INVALID_REQUEST, problem)


def zone_of(request: WriteLinesRequest) -> tzinfo:
    """Return the zone of the times that have none. Raises ServiceError."""
    try:
        return zone_named(request.timezone) if request.timezone else UTC
    except ValueError as error:
        raise ServiceError(Reason.INVALID_REQUEST, f"timezone {error}") from None


def checked_text(body: bytes) -> bytearray:
    """Return the lines of a body, which may be compressed or a JSON array. It works in slices, so
    that its thread never holds the GIL for long. Raises ServiceError."""
    decompressor = Decompressor()
    text = bytearray()
    lines = 0
    try:
        for start in range(0, len(body), _SLICE_BYTES):
            for piece in decompressor.feed(body[start : start + _SLICE_BYTES]):
                text += piece
                lines += piece.count(b"\n")
                if len(text) > TEXT_BYTES_MAX:
                    raise too_large(f"{TEXT_BYTES_MAX >> 20} MiB after decompression")
                if lines > LINES_MAX:
                    raise too_large(f"{LINES_MAX:,} lines")
        text += decompressor.finish()
    except CorruptInputError as error:
        raise ServiceError(Reason.INVALID_REQUEST, f"{error}, and nothing was stored") from None
    if is_binary(bytes(text[:_SLICE_BYTES])):
        problem = "the upload is not text: send lines, optionally compressed with gzip or zstd"
        raise ServiceError(Reason.INVALID_REQUEST, problem)
    return _lines_of_array(text) if may_be_array(text) else text


def _lines_of_array(text: bytearray) -> bytearray:
    """Return a line for each element, or the text itself if it is not one JSON array."""
    lines = bytearray()
    count = 0
    try:
        for line in array_lines(text):
            lines += line + b"\n"
            count += line.count(b"\n") + 1
            if count > LINES_MAX:
                raise too_large(f"{LINES_MAX:,} lines")
    except NotAnArrayError:
        return text
    return lines
